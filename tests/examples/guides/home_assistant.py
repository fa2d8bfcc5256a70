"""Tests the app of docs/how-to/home-assistant.md."""

from raftnow.testing import Simulation

OPENER = 4
CONTACT = 26


def test_door_moves_at_a_command_but_not_at_a_boot():
    with Simulation("door.py", nodes=["garage", "hall", "attic"]) as sim:
        garage = sim.node("garage")
        door = {"is_open": False, "may_move": False}
        sim.always(lambda: door["may_move"] or not garage.pin(OPENER))
        garage.board.drive(CONTACT, lambda: int(door["is_open"]))
        sim.run_until(lambda: sim.get("door") is False)

        sim.kill(garage)
        door["is_open"] = True  # by its remote control
        sim.restart(garage)
        sim.run_until(lambda: sim.get("door") is True)
        sim.run(1)

        door["may_move"] = True
        sim.set("door", False)
        sim.run_until(lambda: garage.pin(OPENER))
