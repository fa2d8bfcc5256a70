"""The features that elections and commits do not need. Each is a firmware.interfaces.Service.

A service is given a firmware.node.replica.Replica, through which it reads the core and asks for
changes. firmware.assemble adds it to a node.
"""

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.node.replica import Replica
    from raftnow.firmware.services.expiry import Expiry
    from raftnow.firmware.services.leases import Leases


def add_leases(replica: "Replica") -> "Leases | None":
    """Return the lease service, loaded on demand, or None if the store has no lease.

    Every node tracks the leases, because it must expire them if it becomes the leader.
    """
    if not replica.state_machine.has_leases():
        return None
    from raftnow.firmware.services.leases import Leases

    return replica.find_or_add(Leases)


def add_expiry(replica: "Replica") -> "Expiry | None":
    """Return the expiry service, loaded on demand, or None if no key expires.

    Every node runs the keys' timers, so that an election restarts none of them.
    """
    if not replica.state_machine.deadlines:
        return None
    from raftnow.firmware.services.expiry import Expiry

    return replica.find_or_add(Expiry)


def check_seconds(name: str, seconds: object) -> None:
    """Raise TypeError unless `seconds` is an int or a float. `name` is for the error message."""
    if type(seconds) is not int and type(seconds) is not float:
        raise TypeError("%s must be a number of seconds, not %s" % (name, type(seconds).__name__))


def is_ip_address(host: str) -> bool:
    """Return True if `host` is meant as an IPv4 or IPv6 address, and so needs no lookup."""
    return host.replace(".", "").isdigit() or host.count(":") > 1
