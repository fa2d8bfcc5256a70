"""A player of free play who needs no window."""

from raftnow.client.observer.state.rules import RULES
from raftnow.host_ui.presentation.lessons import FREE_PLAY, FREE_TOPICS
from raftnow.host_ui.presentation.scenario_player import ScenarioPlayer
from raftnow.host_ui.presentation.scene import scene_of
from raftnow.host_ui.presentation.stage_cards import WRITE
from raftnow.raft.wire.message import FIRST_CLIENT_ID
from raftnow.tools.sim.scenario.scenario import run_scenario

SAFE_RULES = [name for name, rule in RULES.items() if not rule.is_unsafe]


def random_click(player, random):
    """Return the command for a click on something that the window shows."""
    scene = scene_of(player.moment(), shows=FREE_TOPICS)
    card = random.choice(list(scene.nodes.values()))
    others = [node for node in scene.nodes if node != card.node_id]
    random.shuffle(others)
    cut = random.randrange(len(others))
    sides = [card.node_id, *others[:cut]], others[cut:]
    commands = [
        f"{'crash' if card.is_on and random.random() < 0.4 else 'restart'} {card.node_id}",
        "partition " + " | ".join(" ".join(map(str, side)) for side in sides),
        "heal",
    ]
    for node in scene.nodes.values():
        if node.parts == [WRITE]:
            commands += [f"append {node.node_id} x={random.randrange(1000)}"] * 2
        elif node.parts and node is card:
            commands.append(f"timeout {node.node_id}")
    flights = [one for one in scene.flights if max(one.mark.src, one.dst) < FIRST_CLIENT_ID]
    for flight in random.sample(flights, min(2, len(flights))):
        commands.append(f"catch {flight.mark.seq} {flight.mark.src} -> {flight.dst}")
    return random.choice(commands)


def random_rules(random):
    """Return the command for any mix of the safe rules."""
    return " ".join(["rules", *(name for name in SAFE_RULES if random.random() < 0.5)])


def play(*steps):
    """Return the player of free play after `steps`: commands, and times to wait in ms."""
    player = ScenarioPlayer(run_scenario(FREE_PLAY))
    player.go_live()
    for step in steps:
        if isinstance(step, str):
            player.act(step)
        else:
            play_on(player, step)
    return player


def play_on(player, ms):
    player.playing = True
    player._play(ms * player.slowdown)
