"""A leader that the other nodes hear, but this host does not."""

import pytest

from raftnow.client.connection.link import LinkError
from raftnow.client.connection.tasks import complete
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.admin import backup
from raftnow.tools.flasher.commands import summary
from raftnow.tools.flasher.steps import survey
from tests.support.demo_cluster import DemoCluster


@pytest.fixture
def demo():
    with DemoCluster(3, names=["hall", "shed"]) as running:
        yield running


def test_backup_and_restore_work_through_a_follower(demo):
    demo.live.radio.unheard.add(1)

    with demo.link() as link:
        complete(backup.restore(link, {"lamp": 1}, lambda: None))

        assert complete(backup.take(link, demo.cluster)).values == {"lamp": 1}


@pytest.mark.costly
def test_backup_skips_a_follower_that_has_diverged(demo):
    demo.live.radio.unheard.add(1)
    demo.nodes[2].running.state_machine.apply(set_command("damage", True))
    demo.sleep(3)

    with demo.link() as link:
        assert complete(backup.take(link, demo.cluster)).values == demo.world.stores()[1]


def test_wait_for_the_leader_names_a_successor_that_is_out_of_range(demo):
    demo.live.radio.unheard.add(2)
    with demo.link() as link:
        complete(link.wait_leader(1))
        demo.world.admin.transfer(2)
        complete(link.sleep(0.5))

        with pytest.raises(LinkError, match="leads, but is out of this host's range: move"):
            complete(link.wait_leader(1.5))


@pytest.mark.costly
def test_survey_counts_a_distant_leader_as_running(demo):
    demo.live.radio.unheard.add(1)

    with demo.link() as link:
        heard = survey._ask_for_members(link)

    assert heard.has_leader
    assert heard.running == {1, 2, 3}


def test_survey_does_not_take_the_members_of_a_follower_for_the_leaders_list(demo):
    """That list may be outdated, and `flash` advises erasing a node that the leader's lacks."""
    demo.live.radio.unheard.add(1)

    with demo.link() as link:
        heard = survey._ask_for_members(link)

    assert heard.members == {1, 2, 3}
    assert not heard.leaders_list


def test_flash_does_not_wait_for_a_distant_leader_to_come_into_range(demo):
    demo.live.radio.unheard.add(1)

    with demo.link() as link:
        began_s = link.monotonic_s()
        summary._wait_until_joined(link, {1, 2, 3})

        assert link.monotonic_s() - began_s < 10


def test_dead_leader_is_never_taken_for_a_distant_one(demo):
    with demo.link() as link:
        complete(link.sleep(1.5))
        demo.kill(1, 2)

        assert not complete(link.until(link.distant_leader, 2))
