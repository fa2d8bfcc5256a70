"""What a cluster can elect and commit without. Each is a firmware.interfaces.Service.

A service is given a firmware.node.replica.Replica, through which it reads the core and asks for
changes. firmware.assemble adds it to a node.
"""

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.node.replica import Replica


def add_leases(replica: "Replica") -> None:
    """Every node follows the leases, because it must expire them if it becomes the leader."""
    from raftnow.firmware.services.leases import leases_of

    leases_of(replica)


def add_expiry(replica: "Replica") -> None:
    """Every node runs the timers of the keys that expire, so that an election restarts none."""
    from raftnow.firmware.services.expiry import expiry_of

    expiry_of(replica)
