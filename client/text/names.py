"""Display names of frame types and roles."""

from raftnow.firmware import frame_types
from raftnow.raft.wire import message

LAST_CLIENT_ID = message.EVERYONE - 1

TYPE_NAMES = {
    message.APPEND: "AppendEntries",
    message.ACK: "Ack",
    message.VOTE_REQUEST: "RequestVote",
    message.VOTE: "Vote",
    message.FORWARD: "Forward",
    message.RESULT: "Result",
    frame_types.POLL: "Poll",
    frame_types.STATUS: "Status",
    message.TIMEOUT_NOW: "TimeoutNow",
    frame_types.ADMIN_REQUEST: "AdminRequest",
    message.SNAPSHOT: "InstallSnapshot",
    message.SNAPSHOT_ACK: "SnapshotAck",
    message.READ: "Read",
    message.RENEW: "Renew",
    message.READ_INDEX: "ReadIndex",
    frame_types.HELLO: "Hello",
    frame_types.WELCOME: "Welcome",
    message.CATCH_UP: "CatchUp",
    message.MEMBER_TIMERS: "MemberTimers",
    frame_types.FAULT: "Fault",
    frame_types.RELAY_REQUEST: "RelayRequest",
    frame_types.DISCOVER: "Discover",
    frame_types.ANNOUNCE: "Announce",
    frame_types.APP_CHUNK: "AppChunk",
    frame_types.CHUNK_REQUEST: "ChunkRequest",
}

MEMBER_NAMES = ("removed", "learner", "voter")
ROLE_NAMES = ("follower", "candidate", "leader", "pre-candidate")
