"""The fuzz runs in which a household uses many features at once, and its owner follows the guides.

A run is a list of steps, each a fault or an action of the owner. Then it must end well.

house.py       the features, the boards, and the faults
apps.py        the apps that the owner flashes and pushes
host.py        connects the real commands to the simulated boards, by radio and by USB
owner.py       the owner's actions
invariants.py  what must hold throughout
ending.py      what must hold in the end
healthy.py     what must work if `raftnow status` says "healthy"
run.py         chooses the steps, and plays them

The profile "workshop" uses the same boards and host. Its owner has two clusters, and no guide.

workshop.py    boards that move between clusters, and what must hold for them
careless.py    the owner's commands, in any order
rebuilds.py    what must hold during and after a rebuild
"""
