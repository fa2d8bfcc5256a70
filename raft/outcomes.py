"""The outcomes of a proposal (raft.message), in words for people."""

from raftnow.raft import message

OUTCOME_TEXTS = {
    message.ACCEPTED: "taken, not committed yet",
    message.COMMITTED: "committed",
    message.UNKNOWN: "unknown: no answer came in time, the change may still be committed",
    message.NO_LEADER: "rejected: no leader was found in time, nothing was changed",
    message.BUSY: "rejected: no room just now, or leadership is being handed over: try again",
    message.FENCED: "rejected: the write depends on cluster metadata that has changed",
    message.NOT_A_VOTER: "rejected: that board is no voter that could take over",
    message.BAD_ORDER: "rejected: this firmware does not know the order",
    message.NO_SESSION: "rejected: the session is not open any more, the change was not applied",
    message.BAD_CHANGE: (
        "rejected: the node is not a member or already has that role, or there would be too many"
        " voters, or too few voters that are reachable: see 'raftnow status'"
    ),
    message.NOT_NOW: "rejected: the members are changing already, or the leader is new: try again",
    message.NO_FAULTS: "rejected: write faults = true into the cluster file, and flash the boards",
    message.BAD_COMMAND: "rejected: the state machine does not know this command",
    message.OVERFLOW: "rejected: the sum does not fit into 32 bits",
    message.MISMATCH: "rejected: the place holds another value",
    message.NOT_A_NUMBER: "rejected: the place holds a text, not a number",
    message.FULL: "rejected: the database is full, delete something first",
}
