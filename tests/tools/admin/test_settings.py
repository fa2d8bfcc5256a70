"""`raftnow config push`, and what `raftnow status` says about settings."""

import pytest

from raftnow.client.config import cluster_schema
from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.observer.timeline import frames
from raftnow.client.protocol.client import Client
from raftnow.firmware.apps import settings_files
from raftnow.firmware.apps.settings_files import PUSHED, USB_ONLY, seal, unseal
from raftnow.firmware.store.kvstore import set_command
from raftnow.host_ui.watch import watch
from raftnow.tools.admin import settings
from raftnow.tools.app import chips
from raftnow.tools.demo.home_assistant import gateway_settings
from raftnow.tools.flasher.reporter import ConsoleReporter
from tests.support.cli import DEGRADED, output_of
from tests.support.demo_cluster import DemoCluster


class Garden(DemoCluster):
    """A demo cluster whose owner edits and pushes the cluster file."""

    def push(self, code=0):
        return output_of("config", "push", "--yes", on=self, code=code)

    def preview(self):
        """Return what a push says before its question, which nobody answers."""
        return output_of("config", "push", on=self, code=1)

    def problems(self):
        """Return the output of `status`, which must exit with 3 for a degraded cluster."""
        return output_of("status", on=self, code=DEGRADED)

    def edit(self, change):
        """Load the cluster file, call `change(cluster)`, and save the file."""
        cluster = ClusterConfig.load(self.cluster.path)
        change(cluster)
        cluster.save(self.cluster.path)

    def values_of(self, name):
        """Return the setting `name` of each node."""
        return [getattr(node.config, name) for node in self.nodes.values()]


@pytest.fixture
def garden():
    with Garden(nodes=3, names=["shed"]) as garden:
        yield garden


@pytest.mark.costly
def test_differences_are_shown_and_applied_only_after_confirmation(garden, monkeypatch):
    def change(cluster):
        cluster.settings["ephemeral_s"] = 9
        cluster.timezone = "Asia/Tokyo"
        cluster.boards[0].name = "barn"
        cluster.boards[1].txpower = 8

    garden.edit(change)
    assert "settings of barn, node 2, node 3 differ from the cluster file" in garden.problems()

    output = garden.preview()
    assert "--yes" in output
    assert garden.values_of("pushed") == [0, 0, 0]
    assert 'name: "shed" -> "barn"  (barn)' in output
    assert '-> "Asia/Tokyo"  (all nodes)' in output
    assert "txpower: (not set) -> 8  (node 2)" in output

    # Poll so rarely that some nodes restart between two polls. All three must still be reported.
    monkeypatch.setattr("raftnow.tools.admin.settings.POLL_S", 5)
    output = garden.push()
    assert output.endswith("all nodes have the new settings\n")
    assert output.count(" restarts\n") == 3
    assert garden.values_of("txpower") == [20, 8, 20]
    assert garden.values_of("name") == ["barn", "", ""]
    # Tokyo is always 9 hours ahead of UTC, which is 36 (0x24) quarters of an hour.
    tokyo_rules = b"\0\0\x24"
    assert garden.values_of("zone_rules") == [tokyo_rules] * 3

    # The status is healthy again, and a second push restarts no node.
    output_of("status", on=garden)
    assert "all nodes have the settings of the file" in garden.push()
    assert [node.boots for node in garden.nodes.values()] == [2, 2, 2]

    # Put back the cluster file from before the push.
    garden.cluster.save(garden.cluster.path)
    for output in garden.problems(), garden.preview():
        assert "from another copy of the cluster file" in output


@pytest.mark.costly
def test_setting_that_needs_usb_stops_the_whole_push(garden):
    def change(cluster):
        # `rate` can be changed only over USB. A push of just `led` would succeed.
        cluster.rate = "far"
        cluster.settings["led"] = 2

    garden.edit(change)
    output = garden.push(code=1)
    assert 'rate: "fast" -> "far"  (all nodes)' in output
    assert "needs USB" in output
    assert "these settings need USB" in garden.problems()

    garden.edit(lambda cluster: setattr(cluster, "secret", bytes(32)))
    assert "A new secret or cluster name cannot be pushed" in garden.push(code=1)
    assert not any(node.files.names() for node in garden.nodes.values()), "no file was sent"


@pytest.mark.costly
def test_owner_is_warned_of_fewer_voters_and_of_less_memory_for_the_app(garden):
    def change(cluster):
        cluster.boards[1].vote = False
        cluster.settings["app_wifi"] = True

    garden.edit(change)
    output = garden.preview()
    assert "warning: only shed, node 3 may vote" in output
    assert "writes pause" not in output
    assert f"warning: an app may then hold only {chips.WITHOUT_BLUETOOTH.wifi} on" in output

    # With one of the three voters down, there is no majority while another one restarts.
    garden.kill(3)
    assert "writes pause" in garden.preview()

    # Settings without any voter are refused, and cause no restart.
    def make_all_non_voters(cluster):
        for board in cluster.boards:
            board.vote = False

    garden.edit(make_all_non_voters)
    output = garden.push(code=1)
    assert "no node could vote" in output
    assert garden.nodes[1].boots == 1


@pytest.mark.costly
def test_edit_made_during_the_confirmation_prompt_is_not_overwritten(garden, monkeypatch):
    def confirm(reporter, question):
        garden.edit(lambda cluster: cluster.settings.update(led=2))

    monkeypatch.setattr(ConsoleReporter, "confirm", confirm)
    # The user pushes led = 4, and changes the file to led = 2 while the prompt is open.
    garden.edit(lambda cluster: cluster.settings.update(led=4))
    garden.push()
    assert garden.values_of("led") == [4, 4, 4]

    saved = ClusterConfig.load(garden.cluster.path)
    assert (saved.settings["led"], saved.revision) == (2, 1)


@pytest.mark.costly
def test_events_call_a_node_by_its_name(garden, capsys):
    source = b"""\
import asyncio
async def main(cluster):
    await asyncio.sleep(2)
    async with cluster.lock(cluster.node.name):
        await asyncio.sleep(9)
"""
    garden.world.own_app = {"app": source}
    # Only node 1 has a name, "shed". It dies after 3 s, which causes more events about it.
    garden.world.at(garden.world.now_us + 3_000_000, garden.kill, 1)
    watch(garden.cluster, 6)
    out = capsys.readouterr().out

    assert 'shed acquires lock "shed" if it is free' in out
    assert "node 2 acquires" in out
    assert "node 1" not in out.split("shed acquires")[1]


def mute_at_the_lowest_power(garden):
    """Make a node inaudible while its txpower is 2, so that a push of that value fails."""
    for node in garden.nodes.values():
        node.radio.is_mute = lambda node=node: node.config.txpower == 2


@pytest.mark.costly
def test_failure_of_one_node_is_reported(garden):
    mute_at_the_lowest_power(garden)
    garden.edit(lambda cluster: setattr(cluster.boards[0], "txpower", 2))

    assert "failed on shed, so the nodes went back" in garden.push(code=1)
    assert garden.values_of("pushed") == [0, 0, 0]
    assert "a push has failed on shed" in garden.problems()


@pytest.mark.slow
def test_push_that_fails_after_its_trial_names_the_node_and_can_be_withdrawn(garden, monkeypatch):
    """Node 3 is off while the others try the settings. On its return, it rejects the settings."""
    world = garden.world
    merged = settings_files.merged

    def merged_with_invalid_txpower(flashed, files, number):
        values = merged(flashed, files, number)
        has_new_settings = values.get("led") == 4
        if values["id"] == 3 and has_new_settings:
            return values | {"txpower": 99}
        return values

    monkeypatch.setattr(settings_files, "merged", merged_with_invalid_txpower)
    # When the user confirms the push, node 3 is switched off for 25 s.
    monkeypatch.setattr(ConsoleReporter, "confirm", lambda *_: world.nodes[3].kill(25))
    garden.edit(lambda cluster: setattr(cluster.boards[2], "led", 4))
    assert "failed on node 3, so only the others have them" in garden.push(code=1)
    assert world.now_ms < 60_000, "the failure is reported within a minute"

    # Undoing the edit and pushing again withdraws the failed settings.
    garden.edit(lambda cluster: setattr(cluster.boards[2], "led", None))
    assert "withdraw the last push  (node 3)" in garden.push()
    assert len(set(garden.values_of("pushed"))) == 1, "all nodes have the same push"


@pytest.mark.costly
def test_single_node_keeps_new_settings_only_if_the_host_reaches_it():
    with Garden(nodes=1, names=["shed"]) as garden:
        mute_at_the_lowest_power(garden)
        garden.edit(lambda cluster: cluster.settings.update(txpower=8))
        garden.push()
        assert garden.values_of("txpower") == [8]

        # The host cannot hear the node at this power, so the node goes back to 8.
        garden.edit(lambda cluster: cluster.settings.update(txpower=2))
        garden.push(code=1)
        assert garden.values_of("txpower") == [8]


@pytest.mark.slow
def test_sleeping_node_stays_awake_until_it_has_applied_pushed_settings(garden):
    source = b"""\
import machine
async def main(cluster):
    if cluster.node.id == 3:
        machine.deepsleep(40_000)
"""
    garden.world.own_app = {"app": source}
    # Make node 3 a learner, and let it fall asleep.
    garden.edit(lambda cluster: setattr(cluster.boards[2], "vote", False))
    garden.push()
    garden.world.reset(3)
    garden.sleep(5)

    # Rename the sleeping node to "well".
    garden.edit(lambda cluster: setattr(cluster.boards[2], "name", "well"))
    output = garden.push()

    assert "no response from well" in output
    assert "not reached yet: well" in output

    # The node wakes within 40 s, applies the settings, and only then sleeps again.
    sleeper = garden.nodes[3]
    assert garden.world.run_until_true(lambda: sleeper.config.name == "well", 45_000)
    assert garden.world.run_until_true(lambda: not sleeper.alive, 3000)
    assert sleeper.identity.numbers.get("settings") == garden.nodes[1].config.pushed


@pytest.mark.costly
def test_push_after_the_last_revision_leaves_the_cluster_file_valid(garden):
    # A push adds 1 to the revision, so the nodes get the highest possible one, 2**30 - 1.
    garden.edit(lambda cluster: setattr(cluster, "revision", 2**30 - 2))
    garden.edit(lambda cluster: cluster.settings.update(ephemeral_s=9))
    garden.push()
    # Put back the original file, with revision 0. Pushing it would need a revision above the
    # maximum.
    garden.cluster.save(garden.cluster.path)

    assert "raftnow cluster rebuild" in garden.push(code=1)
    assert ClusterConfig.load(garden.cluster.path).revision == 0


@pytest.mark.costly
def test_wrong_wifi_password_is_kept_and_reported_but_never_shown(garden, monkeypatch):
    received = []
    drain = Client.received

    def drain_and_record(client):
        drained = drain(client)
        received.extend(drained)
        return drained

    monkeypatch.setattr(Client, "received", drain_and_record)
    garden.world.network.rejection = 202  # Wi-Fi's code for a wrong password
    monkeypatch.setattr(settings, "GATEWAY_S", 8)
    gateway = gateway_settings("10.0.0.1", 1883)
    gateway |= {"user": "me", "password": "hunter2", "ntp_server": ""}
    gateway["entities"] = {"t": {"component": "sensor", "unit_of_measurement": "°C"}}
    garden.edit(lambda cluster: cluster.gateway.update(gateway))
    output = garden.push(code=DEGRADED)
    assert 'gateway.entities.t.unit_of_measurement: (not set) -> "°C"' in output
    assert "the router rejects the password" in output
    # This line comes from a node's console.
    assert "the Wi-Fi home rejects the password" in output
    assert [config.wifi_password for config in garden.values_of("gateway")] == ["at the door"] * 3

    # A node's settings take several frames. Let the store change between those frames.
    def write(_):
        """Propose a write through node 2, and repeat that every 15 ms."""
        garden.world.at(garden.world.now_us + 15_000, write, None)
        garden.nodes[2].running.replica.propose(set_command("t", 1), lambda *result: None)

    write(None)
    garden.edit(lambda cluster: cluster.gateway.update(password="hunter3"))
    output += garden.preview()
    # The push and the preview have each mentioned the password once.
    assert output.count("gateway.password: changed  (all nodes)") == 2

    # The decoded frames do include the pushed settings, but no secret in plain text.
    data = "".join(str(frames.fields(frame).get("data")) for frame in received)
    assert b"settings 1\n".hex() in data
    for secret in "hunter", "at the door", garden.secret.hex()[:16]:
        assert secret not in output
        assert secret.encode().hex() not in data


def test_every_setting_of_a_node_can_be_pushed_or_needs_usb():
    assert cluster_schema.SETTINGS.settings.keys() <= {*PUSHED, *USB_ONLY}
    config = ClusterConfig.create("garden", [1], gateway={"nodes": [1]}).node_config(1)
    # The tools manage these fields themselves, so they are not settings.
    managed = {
        "role",
        "id",
        "cluster",
        "cluster_id",
        "secret",
        "voters",
        "channel",
    }
    assert config.keys() - {*PUSHED, *USB_ONLY} == managed | {"usb_digest"}


def test_unseal_rejects_a_wrong_secret_and_any_damaged_byte():
    sealed = seal(b"1" * 16, '{"ä": 1}'.encode())
    assert unseal(b"1" * 16, sealed) == {"ä": 1}

    with pytest.raises(ValueError):
        unseal(b"2" * 16, sealed)

    # Each damaged copy has one bit flipped, in a different byte.
    damaged = [
        sealed[:at] + bytes([sealed[at] ^ 1]) + sealed[at + 1 :] for at in range(len(sealed))
    ]
    for data in b"", *damaged:
        with pytest.raises(ValueError):
            unseal(b"1" * 16, data)
