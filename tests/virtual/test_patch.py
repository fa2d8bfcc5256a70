"""`raftnow update --radio` on virtual boards: changed modules replace those in the image."""

import shutil

import pytest

from raftnow.host_ui.client.link import Link
from raftnow.tools.boards import BoardError, patch, provision
from raftnow.tools.boards.serial import SerialBoard
from raftnow.tools.build import FOLDERS, ROOT, modules
from rigs.virtual.cluster import VirtualCluster
from tests.waiting import WAIT_S

pytestmark = [pytest.mark.slow, pytest.mark.needs("micropython")]

NODES = (1, 2, 3)


class PatchSite(VirtualCluster):
    """A cluster to patch. `folder` holds modified copies of the sources."""

    def __init__(self, folder):
        super().__init__("test-patch", len(NODES))
        self.folder = folder

    def changed(self, name, text, path="raft/log.py", head="    def __init__(self) -> None:\n"):
        """Copy the sources, with the statement `text` inserted after `head`. Return the copy.

        By default, the statement runs whenever a log is constructed.
        """
        root = self.folder / name
        for part in FOLDERS:
            shutil.copytree(ROOT / part, root / part)
        shutil.copy(ROOT / "boot.py", root)
        path = root / path
        source = path.read_text()
        assert source.count(head) == 1
        path.write_text(source.replace(head, head + "        %s\n" % text))
        return root

    def boots(self):
        return [self.boards.boots(self.board(node)) for node in NODES]

    def patched_nodes(self):
        """Return the nodes that have printed PATCH_IS_ACTIVE since their last boot."""
        texts = {node: self.boards.log(self.board(node)).read_bytes() for node in NODES}
        return [
            node for node in NODES if b"PATCH_IS_ACTIVE" in texts[node].split(b"raftnow: role")[-1]
        ]

    def restart(self, node):
        size = self.boards.log(self.board(node)).stat().st_size
        self.boards.restart(self.board(node))
        self.boards.wait_for(self.board(node), ", up", WAIT_S, size)


def test_a_patch_is_used_until_it_fails_or_the_firmware_changes(tmp_path):
    steps = []
    with PatchSite(tmp_path) as site, Link.to(site.cluster) as link:
        link.wait_leader(WAIT_S)
        good, bad = (
            site.changed("good", "print('PATCH_IS_ACTIVE')"),
            site.changed("bad", "self.none()"),
        )
        patch.update(link, steps.append, good)
        assert site.patched_nodes() == [1, 2, 3] and site.boots() == [2, 2, 2]
        assert sum("transferring leadership" in step for step in steps) == 1

        with pytest.raises(BoardError, match="node . fails with this patch, and runs without it"):
            patch.update(link, steps.append, bad)
        boots = site.boots()
        assert sorted(boots) == [2, 2, 6], "three failed boots, and the others are untouched"
        tried = NODES[boots.index(6)]
        assert tried not in site.patched_nodes()
        link.run(lambda: False, 1)
        site.restart(tried)
        assert site.patched_nodes() == [1, 2, 3], "the previous patch is restored"

        with SerialBoard(site.boards.port(site.board(tried))) as board:
            assert provision.identify(board).patch > 0
        site.boards.flash(site.board(tried), modules(site.changed("other", "pass")))
        site.restart(tried)
        assert tried not in site.patched_nodes(), "the patch was built for other firmware"
        with pytest.raises(BoardError, match="not all boards have the same firmware"):
            patch.update(link, steps.append)
        site.boards.flash(site.board(tried), modules())
        site.restart(tried)
        patch.update(link, steps.append)
        assert site.patched_nodes() == [], "the sources match the frozen modules"


def test_patch_that_prevents_finding_a_leader_is_abandoned(tmp_path):
    """Otherwise, it could not be removed by radio."""
    with PatchSite(tmp_path) as site, Link.to(site.cluster) as link:
        link.wait_leader(WAIT_S)
        head = "    def send(self, frame):\n"
        mute = site.changed("mute", "return True", "firmware/radio/espnow.py", head)
        apps = mute / "firmware/apps/current.py"
        apps.write_text(apps.read_text().replace("30_000", "3_000"))  # shorten the timeout, in ms
        with pytest.raises(BoardError, match="node . fails with this patch, and runs without it"):
            patch.update(link, print, mute)
        assert sorted(site.boots()) == [1, 1, 3]
