"""Descriptions of the codes in `firmware.admin`, for people. Boards do not load this."""

from raftnow.firmware import admin
from raftnow.raft.outcomes import OUTCOME_TEXTS

ORDER_TEXTS = {
    admin.ORDER_TRANSFER: "transfer leadership",
    admin.ORDER_REMOVE: "remove the node",
    admin.ORDER_PROMOTE: "make the node a voter",
    admin.ORDER_DEMOTE: "make the node a learner",
    admin.ORDER_MOVE: "move the cluster to that channel",
    admin.ORDER_RUN: "have all nodes run that app",
    admin.ORDER_FAILS: "take back an app that fails on most nodes",
    admin.ORDER_PATCH: "have all nodes take that patch",
    admin.ORDER_GATEWAY_REPORT: "note that the sender can be the MQTT gateway",
    admin.ORDER_RESTART: "restart with that patch",
}

# What the field `member` of each ORDER holds.
ORDER_ARGUMENTS = {
    admin.ORDER_TRANSFER: "node id",
    admin.ORDER_REMOVE: "node id",
    admin.ORDER_PROMOTE: "node id",
    admin.ORDER_DEMOTE: "node id",
    admin.ORDER_MOVE: "radio channel",
    admin.ORDER_RUN: "app number",
    admin.ORDER_FAILS: "app number",
    admin.ORDER_PATCH: "patch number",
    admin.ORDER_GATEWAY_REPORT: "the sender's gateway state",
    admin.ORDER_RESTART: "patch number",
}

PART_TEXTS = {
    admin.DATABASE: "snapshot of the state machine",
    admin.MEMBERS: "configuration",
    admin.COUNTS: "frame counters",
    admin.NEIGHBOURS: "link quality to each neighbour",
    admin.WEAR: "flash wear",
    admin.APP_STATUS: "app status",
    admin.GATEWAY_STATUS: "MQTT gateway status",
    admin.PIECES: "one chunk of an app or patch",
    admin.FIRMWARE: "patch number and source hashes",
}

# Every code that an OUTCOME frame can carry.
RESULT_TEXTS = OUTCOME_TEXTS | {
    admin.NOT_A_VOTER: "rejected: that node is no voter that could take over",
    admin.BAD_ORDER: "rejected: this firmware does not know the order",
    admin.BAD_CHANGE: (
        "rejected: the node is not a member or already has that role, or there would be too many"
        " voters, or too few voters that are reachable: see 'raftnow status'"
    ),
    admin.NOT_NOW: "rejected: the members are changing already, or the leader is new: try again",
    admin.NO_FAULTS: "rejected: write faults = true into the cluster file, and flash the boards",
}
