"""User-facing descriptions of the result codes in `raft.message`."""

from raftnow.raft import message

RESULT_TEXTS = {
    message.ACCEPTED: "accepted, not committed yet",
    message.COMMITTED: "committed",
    message.INDETERMINATE: (
        "indeterminate: no response arrived in time, the change may still be committed"
    ),
    message.NO_LEADER: "rejected: no leader was found in time, nothing was changed",
    message.BUSY: "rejected: too many pending requests, or a leadership transfer: try again",
    message.FENCED: "rejected: the write depends on cluster metadata that has changed",
    message.NO_SESSION: "rejected: the session has expired, the change was not applied",
    message.BAD_COMMAND: "rejected: the state machine does not know this command",
    message.NOT_OWNER: "rejected: the key is ephemeral, and only the app that set it can change it",
    message.NOT_HELD: "rejected: the lock is no longer held",
    message.OVERFLOW: "rejected: the sum does not fit into 32 bits",
    message.MISMATCH: "rejected: compare-and-set failed, the current value is different",
    message.NOT_AN_INTEGER: "rejected: the key does not hold an integer",
    message.FULL: "rejected: the store is full, delete something first",
}
