"""The results of a proposal (raft.message), in words for people."""

from raftnow.raft import message

RESULT_TEXTS = {
    message.ACCEPTED: "taken, not committed yet",
    message.COMMITTED: "committed",
    message.INDETERMINATE: (
        "indeterminate: no answer came in time, the change may still be committed"
    ),
    message.NO_LEADER: "rejected: no leader was found in time, nothing was changed",
    message.BUSY: "rejected: no space just now, or a leadership transfer is under way: try again",
    message.FENCED: "rejected: the write depends on cluster metadata that has changed",
    message.NO_SESSION: "rejected: the session is not open any more, the change was not applied",
    message.BAD_COMMAND: "rejected: the state machine does not know this command",
    message.OVERFLOW: "rejected: the sum does not fit into 32 bits",
    message.MISMATCH: "rejected: the key holds another value",
    message.NOT_AN_INTEGER: "rejected: the key holds a string, not an integer",
    message.FULL: "rejected: the store is full, delete something first",
}
