"""Display names of frame types and roles."""

from raftnow.raft import message

LAST_CLIENT_ID = message.EVERYONE - 1

TYPE_NAMES = {
    message.APPEND: "AppendEntries",
    message.ACK: "Ack",
    message.VOTE_REQUEST: "RequestVote",
    message.VOTE: "Vote",
    message.FORWARD: "Forward",
    message.RESULT: "Result",
    message.POLL: "Poll",
    message.STATUS: "Status",
    message.TIMEOUT_NOW: "TimeoutNow",
    message.ADMIN_REQUEST: "AdminRequest",
    message.SNAPSHOT: "InstallSnapshot",
    message.SNAPSHOT_ACK: "SnapshotAck",
    message.READ: "Read",
    message.RENEW: "Renew",
    message.READ_INDEX: "ReadIndex",
    message.HELLO: "Hello",
    message.WELCOME: "Welcome",
    message.CATCH_UP: "CatchUp",
    message.MEMBER_TIMERS: "MemberTimers",
    message.FAULT: "Fault",
    message.RELAY_REQUEST: "RelayRequest",
    message.DISCOVER: "Discover",
    message.ANNOUNCE: "Announce",
    message.APP_CHUNK: "AppChunk",
    message.CHUNK_REQUEST: "ChunkRequest",
}

MEMBER_NAMES = ("removed", "learner", "voter")
ROLE_NAMES = ("follower", "candidate", "leader", "pre-candidate")
