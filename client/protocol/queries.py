"""What a client can ask every node, as in `await link.query(leader, queries.MEMBERS, 5)`.

Only a cluster with a gateway answers status.home_assistant.GATEWAY_STATUS, so it is not here.
"""

from raftnow.client.config.node_settings import SettingsStatus
from raftnow.client.config.time_of_day import read_time
from raftnow.client.protocol.requests import LogPiece
from raftnow.client.status.app_status import AppStatus
from raftnow.client.status.counters import decode_neighbours, decode_wear
from raftnow.client.status.firmware import FirmwareReport
from raftnow.client.status.members import decode_members
from raftnow.client.status.query import Query
from raftnow.client.text.store_text import contents, store_of
from raftnow.firmware.node import admin

STORE = Query(admin.STORE, lambda snapshot: contents(store_of(snapshot)))
MEMBERS = Query(admin.MEMBERS, decode_members)
NEIGHBOURS = Query(admin.NEIGHBOURS, decode_neighbours)
WEAR = Query(admin.WEAR, decode_wear)
APP_STATUS = Query(admin.APP_STATUS, AppStatus.read)
CORRUPTION = Query(admin.CORRUPTION, any)  # True if the node's store has diverged
TIME = Query(admin.TIME, read_time)
LOGS = Query(admin.LOGS, LogPiece.read)
SETTINGS_STATUS = Query(admin.SETTINGS_STATUS, SettingsStatus.read)
SETTINGS_VALUES = Query(admin.SETTINGS_VALUES, bytes)  # sealed (config.node_settings)
RESTARTS = Query[int](admin.RESTARTS, sum)  # the number of recent crashes and power cuts
FIRMWARE = Query(admin.FIRMWARE, FirmwareReport.read)
# A request of operations.slots. If it were repeated sooner, slow erases would queue up.
UPDATE = Query(admin.FIRMWARE, bytes, resend_ms=1000)
