"""The fuzz runs in which a deployment uses many features, and its operator follows the guides.

A run is a list of steps, each a fault or an action of the operator. Then it must end well.

deployment.py        the features, the boards, and the faults
apps.py              the apps that the operator flashes and pushes
firmware.py          the boards' two slots, and the releases that go into them by radio
host.py              connects the real commands to the simulated boards, by radio and by USB
usb.py               the boards, behind the interface of the commands on USB
actions.py           the operator's actions
releases.py          updates by radio, and the recovery from a faulty release
invariants.py        what must hold throughout
ending.py            what must hold in the end
healthy.py           what must work if `raftnow status` says "healthy"
run.py               chooses the steps, and plays them

The profile "provisioning" uses the same boards and host, but two clusters and no guide.

provisioning.py      boards that move between clusters, and what must hold for them
provisioning_run.py  the operator's commands, in any order
desk.py              the USB sockets, and the ways by which a link may reach a cluster
shell.py             runs a command line, and checks what it has done
advice.py            how the operator follows the advice of a command that fails
rebuilds.py          what must hold during and after a rebuild
"""
