"""Why a cluster is not healthy: one function for each check of docs/reference/health.md.

The functions have the names and the order of that page. Each yields the problems that it finds.
`problems`, at the end, runs them all.
"""

import logging
from collections.abc import Callable, Iterable, Iterator

from raftnow.client.observer.state import node_state
from raftnow.client.observer.state.alarms import Invariant
from raftnow.client.status.app_status import app_error_texts, with_another_app
from raftnow.client.text.advice import command_line, with_guesses, xiao_advice
from raftnow.client.text.node_names import node_names
from raftnow.client.text.printing import node_label, printable
from raftnow.firmware.apps.restart_policy import app_label
from raftnow.firmware.services.restarts import STABLE_MS
from raftnow.firmware.store.kvstore import BYTES_PER_KEY
from raftnow.tools.admin.status.facts import LOSS_HIGH, Facts, Node, how_to_erase
from raftnow.tools.admin.status.report import FailedCheck

_log = logging.getLogger(__name__)

# How many restarts in a row are reported as a problem. Fewer may just be manual resets.
RESTARTS_HIGH = 5
WEAK_DBM = -85  # Slightly below this RSSI, most of the leader's frames are lost.
LOSS_FRAMES = 40  # With fewer frames than this, the loss rate is not assessed.
UNCOMMITTED_MAX = 792  # `Settings.uncommitted_max` of a node with Wi-Fi, which has the lowest.
FULL_PERCENT = 95  # Above this share of its capacity, the store is about to reject writes.

_SEE_EACH_NODE = "follow the advice for each unreachable voter"

# A check yields two strings for each problem: what is wrong, and what to do about it.
type Problems = Iterator[tuple[str, str]]


# The cluster


def link(facts: Facts) -> Problems:
    if errors := facts.found.get("link_errors"):
        for error in errors:
            yield error["message"], error["hint"]
    elif node_id := facts.found.get("slow_link"):
        label = facts.label(node_id)
        yield (
            f"the USB link through {label} is too slow to check the cluster",
            f"plug in another node instead of {label}, or use a collector",
        )


def crash(facts: Facts) -> Problems:
    for problem in facts.found.get("crashes", ()):
        yield problem["message"], problem["hint"]


def leader(facts: Facts) -> Problems:
    reached, count, needed = (
        len(facts.voters.reachable),
        len(facts.voters.all),
        facts.voters.majority,
    )
    if facts.leader:
        return
    what = f"no leader: {reached} of {count} voters are reachable, {needed} are needed"
    erased = {node.node_id for node in facts.model.nodes.values() if node.incarnation == 0}
    if facts.found.get("crashes"):
        yield "there is no leader", "fix the crash first, which is the likely cause"
    elif not count and erased and erased >= set(facts.found["flashed"]):
        yield (
            "no node has this cluster's state any more",
            f"run {command_line('cluster rebuild --from BACKUP')}. Without a backup, run"
            f" {command_line('cluster destroy')}, and flash the boards again",
        )
    elif not count:
        what = "no node knows the members" if facts.model.nodes else "no node answers"
        yield what, facts.found.get("advice", "switch the nodes on")
    elif reached >= needed:
        if claimant := facts.model.leader():
            what = (
                f"{facts.label(claimant)} acts as the leader, but no node can complete a"
                " linearizable read"
            )
        yield what, "wait a moment; if that does not help, move the nodes closer together"
    else:
        advice = (
            "switch the other nodes on; if they are on, they may still have a quorum outside this"
            f" host's range; if they are permanently lost, run {command_line('cluster rebuild')}"
        )
        yield what, _SEE_EACH_NODE if _is_a_missing_voter_on_usb(facts) else advice


def _is_a_missing_voter_on_usb(facts: Facts) -> bool:
    return any(facts.advice_by_usb(node).is_certain for node in facts.voters.all)


def commits(facts: Facts) -> Problems:
    state = facts.model.nodes.get(facts.leader or facts.model.leader() or 0)
    if state is None or state.last_index is None or state.commit_index is None:
        return
    count = state.last_index - state.commit_index
    if count > UNCOMMITTED_MAX:
        # The leader may not know of the last commit, and its retransmissions can jam a backup.
        newest = max(facts.model.nodes.values(), key=lambda node: node.applied_index or 0)
        yield (
            f"{facts.label(state.node_id)} has {count} uncommitted entries after many elections,"
            " more than a follower may hold, so writes fail",
            f"if that persists, switch off every node except {facts.label(newest.node_id)}, which"
            f" has the newest store. Then run {command_line('backup --stale store.json')} and"
            f" {command_line('cluster rebuild --from store.json')}",
        )


def second_voter(facts: Facts) -> Problems:
    if facts.leader and len(facts.voters.all) == 1 and len(facts.nodes) > 1:
        what = f"only {facts.label(facts.leader)} can vote, so everything depends on it"
        advice = "wait a minute: two learners will then be promoted to voters, if they are eligible"
        if len(facts.nodes) == 2:
            advice = "flash a third board: nodes become voters two at a time"
        yield what, advice


def spare_voter(facts: Facts) -> Problems:
    unchecked = {*facts.found.get("out_of_host_range", ()), *facts.found.get("maybe_distant", ())}
    if any(node.id in unchecked for node in facts.voters.all):
        return  # `reachable` or `in_range` reports that these could not be checked.
    count = len(facts.voters.all)
    following = len(facts.voters.following)
    if facts.leader and following == facts.voters.majority and following < count:
        what = (
            f"only {following} of {count} voters follow the leader:"
            " one more failure loses the quorum"
        )
        # A reachable voter that does not follow the leader is switched on already.
        if facts.voters.following != facts.voters.reachable:
            yield what, "move the other voters into the leader's range"
        elif _is_a_missing_voter_on_usb(facts):
            yield what, _SEE_EACH_NODE
        else:
            yield what, "switch the other voters on"


def free_space(facts: Facts) -> Problems:
    bytes_max = facts.agreed["bytes_max"] if facts.agreed else facts.found["bytes_max"]
    store = facts.model.newest_store()
    if store is None:
        return
    usage = (
        (store.size_bytes, bytes_max, "bytes"),
        (store.key_count, bytes_max // BYTES_PER_KEY, "keys"),
    )
    for used, capacity, unit in usage:
        if 100 * used > FULL_PERCENT * capacity:
            what = f"the store is full or nearly full: it has {used} of at most {capacity} {unit}"
            delete = command_line("delete KEY")
            yield what, f"let keys expire, or delete those that you no longer need: {delete}"
            return


def store_report(facts: Facts) -> Problems:
    if facts.found.get("is_store_unknown"):
        yield "the leader did not report how full the store is", "try again"


def equal_stores(facts: Facts) -> Problems:
    for node_id in facts.found["diverged"]:
        is_only_voter = [node.id for node in facts.voters.all] == [node_id]
        effect = "adopt them for the cluster" if is_only_voter else "replace them with the leader's"
        label = facts.label(node_id)
        yield (
            f"the store of {label} differs from that of most nodes, so it runs no app",
            f"run {command_line('get --stale --node', node_id)} to see its data, and"
            f" {command_line('cluster repair', node_id)} to {effect}",
        )


def invariants(facts: Facts) -> Problems:
    # If a store is known to have diverged, `equal_stores` reports that instead.
    alarms = facts.model.checker.alarms
    if alarms and not facts.found["diverged"]:
        alarm = alarms[-1]
        advice = (
            f"this is a bug: please record it with {command_line('watch --record FILE')}, and"
            " report it"
        )
        if alarm.property == Invariant.STATE_MACHINE_SAFETY:
            # The cluster can tell which node has diverged only if a majority agrees on the data.
            # Otherwise the user must pick the node to repair.
            advice += (
                f"; then run {command_line('cluster repair NODE')} for the node whose data are"
                " wrong"
            )
        yield f"{alarm.property}: {alarm.text}", advice


def gateway(facts: Facts) -> Problems:
    report = facts.found.get("gateway")
    if report and report["message"]:
        yield report["message"], report["hint"] or ""


def gateway_report(facts: Facts) -> Problems:
    if facts.found.get("is_gateway_unknown"):
        yield "the leader did not report whether the gateway works", _how_to_ask_leader(facts)


def _how_to_ask_leader(facts: Facts) -> str:
    if facts.leader in facts.found.get("out_of_host_range", ()):
        return "connect through a board closer to the leader"
    return "try again"


# Each node


def power(facts: Facts, node: Node) -> Problems:
    if node.id in facts.found.get("switched_off", ()):
        yield (
            f"{node.label} is switched off",
            f"run {command_line('fault start', node.id)} to switch it on",
        )


def reachable(facts: Facts, node: Node) -> Problems:
    if node.unreachable and node.id in facts.found.get("maybe_distant", ()):
        what = (
            f"{node.label} is unreachable from this host, and the leader did not report whether it"
            " can reach the node"
        )
        yield what, _how_to_ask_leader(facts)
    elif node.unreachable and node.member in ("voter", "learner"):
        remedy = "check its power, or move it closer; a wire on its pins can keep it from booting"
        if facts.leader:
            remedy += f"; if it is permanently lost, run {command_line('cluster remove', node.id)}"
        if node.id in facts.found["never_vote"] and node.member == "learner":
            remedy += "; if it sleeps, set may_be_offline = true for it in the cluster file"
        remedy = with_guesses(facts.advice_by_usb(node).applied_to(remedy), _xiao(facts, node.id))
        yield f"{node.label}, a {node.member}, is unreachable", remedy


def _xiao(facts: Facts, *node_ids: int | None) -> str:
    c6_nodes = [node for node in facts.found.get("c6_nodes", ()) if node in node_ids]
    return xiao_advice(c6_nodes, facts.names)


def in_range(facts: Facts, node: Node) -> Problems:
    if node.id in facts.found.get("out_of_host_range", ()):
        verb = "leads" if node.id == facts.leader else "is reachable from the leader"
        what = f"{node.label} {verb}, but is out of this host's range"
        yield what, "to check it, connect through a board closer to it"


def probe(facts: Facts, node: Node) -> Problems:
    is_joining = any(waiting["id"] == node.id for waiting in facts.found["waiting"])
    is_optional = node.id in facts.found["may_be_offline"]
    if not (node.probe_failure and facts.leader) or is_joining or is_optional:
        return
    if node.member == "removed" and node.id in facts.found.get("surely_removed", ()):
        what = f"{node.label} was removed from the cluster, but is running"
        yield what, f"switch it off; or, {how_to_erase('removed')}"
    elif node.member == "removed":
        what = f"{node.label} was removed from the cluster, or has only just joined"
        yield what, "try again. If you have removed it, switch it off"
    else:
        problem = node.probe_failure.problem_of(node.label)
        yield problem["message"], problem["hint"]


def signal(facts: Facts, node: Node) -> Problems:
    is_relayed = node.relay_node is not None
    if not is_relayed and node.leader_rssi and node.leader_rssi < WEAK_DBM:
        what = f"{node.label} has a weak signal from the leader ({node.leader_rssi} dBm)"
        transfer = command_line("transfer-leader NODE")
        remedy = f"move it closer, or make a central node the leader: {transfer}"
        yield what, with_guesses(remedy, _xiao(facts, node.id, facts.leader))


def frame_loss(facts: Facts, node: Node) -> Problems:
    has_enough_samples = node.frames >= LOSS_FRAMES
    if has_enough_samples and node.loss and node.loss > LOSS_HIGH:
        what = f"{int(100 * node.loss)} % of the frames from {node.label} do not reach this host"
        yield what, f"run {command_line('radio')} to see whether they reach the other nodes"


def restarts(facts: Facts, node: Node) -> Problems:
    if (node.restarts or 0) >= RESTARTS_HIGH:
        what = (
            f"{node.label} restarts often: {node.restarts} times in a row, it lost power or crashed"
            f" within {STABLE_MS // 60_000} minutes of booting"
        )
        remedy = (
            f"unless you switched it off yourself, which also counts, see {command_line('logs')}."
            " If that shows no crashes, use another cable or power supply, or a lower txpower"
        )
        if node.id in facts.found.get("usb_resets", ()):
            remedy = (
                "each command restarts this board by opening its port: leave the viewer running, or"
                f" use another board as the link. If it restarts at other times too, and {remedy}"
            )
        yield what, remedy


def memory(facts: Facts, node: Node) -> Problems:
    if node.is_low_on_memory:
        advice = (
            "use fewer tasks or less data. If the app was pushed, move its code into flash with"
            f" {command_line('flash --app APP')}"
        )
        yield node_state.LOW_MEMORY % (node.label, node.lowest_free_kb), advice


def flash_wear(facts: Facts, node: Node) -> Problems:
    # `years` is the flash's expected life, or 0 if that is unknown or over 1000 years.
    if node.flash and 0 < node.flash.years <= node_state.YEARS_LOW:
        advice = (
            f"{node_state.WEARS_OUT_ADVICE}. The rate is its average since its start, so run"
            f" {command_line('restart', node.id)} once the app is fixed"
        )
        yield node_state.WEARS_OUT % node.label, advice


def flash_sectors(facts: Facts, node: Node) -> Problems:
    if node.flash and (bad := node.flash.bad):
        what = f"{bad} of {node.flash.sectors} flash sectors of {node.label} are bad"
        yield what, "replace the board while it still works"


# The app


def app_error(facts: Facts) -> Problems:
    """Also the check "standby", whose failure a node reports as an error of its app."""
    diverged = facts.found["diverged"]
    app_errors = {node.id: None if node.id in diverged else node.app_error for node in facts.nodes}
    advice = (
        f"see {command_line('logs')}; then push a fix, or the last app that worked:"
        f" {command_line('app push APP')}"
    )
    if any(node.has_previous_app and app_errors[node.id] for node in facts.nodes):
        advice += f". Or roll back to the previous app: {command_line('app rollback')}"
    end_test = f"to end the test, plug in the boards, and run {command_line('selftest --end')}"
    for is_self_test, hint in (False, advice), (True, end_test):
        errors = {
            node.id: app_errors[node.id] if node.is_self_test == is_self_test else None
            for node in facts.nodes
        }
        for what in app_error_texts(errors, facts.names):
            yield printable(what), hint


def app_everywhere(facts: Facts) -> Problems:
    # A node with an error has been reported already.
    idle = [node.id for node in facts.nodes if node.app_name == "" and not node.app_error]
    apps = [app_label(node.app_name, node.app_number) for node in facts.nodes if node.app_name]
    if idle and apps:
        labels = node_names(idle, len(facts.nodes), facts.names)
        what = f"{labels}: no app, although other nodes run {printable(apps[0])}"
        push = command_line("app push APP")
        yield what, f"run {push} to give an app to all nodes, including those that join later"


def same_app(facts: Facts) -> Problems:
    if any(node.app_number for node in facts.nodes):
        return  # A pushed app replaces the flashed ones.
    digests = {node.id: node.flashed_digest for node in facts.nodes if node.app_name}
    if odd := with_another_app(digests):
        what = f"{node_names(odd, 0, facts.names)} and the others were flashed with different apps"
        push = command_line("app push APP")
        flash = command_line("flash --app APP")
        yield what, f"run {push} or {flash} to give all nodes the same app"


def time_of_day(facts: Facts) -> Problems:
    if (time := facts.found["time"]) and time["unix_s"] is None:
        yield "the app needs the time of day, but no node has it", f"run {command_line('time set')}"


# The configuration


def boards(facts: Facts) -> Problems:
    if not facts.leader or not facts.voters.all:
        return
    expected = set(facts.found["flashed"]) - set(facts.found["may_be_offline"])
    for node_id in sorted(expected - {node.id for node in facts.nodes}):
        label = node_label(node_id, facts.names_in_file.get(node_id))
        yield (
            f"{label} is in the cluster file, but is unreachable and not a member",
            "bring it into range; if it is permanently lost, run"
            f" {command_line('cluster remove', node_id)}",
        )


def unflashed(facts: Facts) -> Problems:
    labels = facts.found["unflashed"]
    if labels and not facts.found["restore_from"]:
        yield (
            "these boards are in the cluster file, but were not flashed for this cluster:"
            f" {', '.join(labels)}",
            f"add them with {command_line('flash --app APP')}; for a lost node, run"
            f" {command_line('cluster remove NODE')}",
        )


def joining(facts: Facts) -> Problems:
    # `shared_settings` has already explained why a rejected node cannot join.
    rejected = [node.id for node in facts.nodes if node.is_rejected(facts.agreed)]
    for waiting in facts.found["waiting"]:
        if waiting["id"] not in rejected:
            # Two boards may have this id, so the reported name may belong to the wrong board.
            yield f"node {waiting['id']} {waiting['message']}", waiting["hint"]


def names(facts: Facts) -> Problems:
    owners: dict[str, int] = {}
    for node in facts.nodes:
        if node.name and (owner := owners.setdefault(node.name, node.id)) != node.id:
            what = f"nodes {owner} and {node.id} have the same name, {printable(node.name)}"
            yield what, "switch off the board that was replaced, or flash it with another name"


def shared_settings(facts: Facts, node: Node) -> Problems:
    if not facts.agreed or not node.settings or not node.is_rejected(facts.agreed):
        return
    differences = [
        f"{key} = {value} instead of {facts.agreed[key]}"
        for key, value in node.settings.items()
        if value != facts.agreed[key]
    ]
    yield (
        f"the cluster rejects {node.label}, because it has {' and '.join(differences)}",
        "give it the same bytes_max, rate and long_timeouts as the other nodes, with"
        f" {command_line('flash')}",
    )


def capacity(facts: Facts) -> Problems:
    wanted = facts.found["bytes_max"]
    if facts.agreed and wanted != (actual := facts.agreed["bytes_max"]):
        what = f"the cluster file has bytes_max = {wanted}, but the store was created with {actual}"
        yield (
            what,
            "correct the file, or no new node can join. Only a rebuild can change the store's size",
        )


def settings(facts: Facts) -> Problems:
    if any(capacity(facts)):
        return  # The list of differences would report bytes_max again.
    for difference in facts.found["differences"]:
        yield difference["message"], difference["hint"]


def secret(facts: Facts) -> Problems:
    if count := facts.found["wrong_secret_frames"]:
        advice = (
            f"switch them off until you can flash them with {command_line('flash --app APP')}. If"
            " they are from before a rebuild, they may hold locks of their own. But if it is your"
            " cluster file that is from before a rebuild, use the newer file"
        )
        yield f"boards with another secret are running ({count} frames fail authentication)", advice


def rebuild(facts: Facts) -> Problems:
    if facts.found["restore_from"]:
        yield "a rebuild is unfinished", f"run {command_line('cluster rebuild')} again"


# All lists are in the order in which the problems are reported.
_FIRST_CHECKS = crash, leader, commits
_CHECKS_OF_A_NODES_REPORTS = restarts, memory, flash_wear, flash_sectors
_CHECKS_OF_A_REACHABLE_NODE = probe, signal, *_CHECKS_OF_A_NODES_REPORTS, frame_loss
_LAST_CHECKS = (
    boards,
    unflashed,
    joining,
    names,
    capacity,
    settings,
    equal_stores,
    app_error,
    free_space,
    app_everywhere,
    same_app,
    time_of_day,
    second_voter,
    spare_voter,
    invariants,
    secret,
    rebuild,
    gateway,
    store_report,
    gateway_report,
)


def problems(facts: Facts) -> list[FailedCheck]:
    """Return the problems that the checks find. A single one makes the cluster "degraded"."""
    found = _run(_FIRST_CHECKS, facts)
    for node in facts.nodes:
        found += _problems_of(node, facts)
    found += _run(_LAST_CHECKS, facts)
    if found and any(link(facts)):
        found = _problems_on_a_bad_link(facts)
    if found:
        _log.info("status: the checks %s fail", [problem["check"] for problem in found])
    return found


def _problems_of(node: Node, facts: Facts) -> list[FailedCheck]:
    # Each of these explains whatever else is wrong with the node.
    if causes := _run((power, shared_settings, in_range), facts, node):
        return causes[:1]
    if node.unreachable and node.role != node_state.ASLEEP:
        return _run([reachable], facts, node)
    # What a node has reported before it fell asleep still counts.
    return _run(_CHECKS_OF_A_REACHABLE_NODE, facts, node)


def _problems_on_a_bad_link(facts: Facts) -> list[FailedCheck]:
    """Run the checks that draw no conclusion from a missing response."""
    found = _run((link, crash), facts)
    for node in facts.nodes:
        found += _run((shared_settings, *_CHECKS_OF_A_NODES_REPORTS), facts, node)
    return found + _run((equal_stores, app_error, free_space, invariants, gateway), facts)


def _run(
    checks: Iterable[Callable[..., Problems]], facts: Facts, node: Node | None = None
) -> list[FailedCheck]:
    """Run `checks` of the cluster, or of one `node`."""
    found = []
    for check in checks:
        for message, hint in check(facts, node) if node else check(facts):
            problem = FailedCheck(check=check.__name__, message=message, hint=hint)
            if node:
                problem["node"] = node.id
            found.append(problem)
    return found
