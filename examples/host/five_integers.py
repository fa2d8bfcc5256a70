"""Five replicated integers. Usage: python five_integers.py NODE_ID [PORT_1 PORT_2 PORT_3]"""

import contextlib
import pickle
import queue
import re
import socket
import sqlite3
import struct
import sys
import threading
import time

from raftnow.raft import BUSY, COMMITTED, INDETERMINATE, NO_LEADER, RawNode

FAILURES = {
    BUSY: "not done: too many requests are pending, try again",
    NO_LEADER: "not done: is a majority running?",
    INDETERMINATE: "perhaps done: no answer came in time",
}


class FiveIntegers:
    def __init__(self):
        self.values = [0] * 5

    def apply(self, command):
        position, value = struct.unpack("<Bi", command)
        previous = self.values[position]
        self.values[position] = value
        return previous

    def snapshot(self):
        return struct.pack("<5i", *self.values)

    def restore(self, data):
        self.values = list(struct.unpack("<5i", data))


def on_line(line):
    if re.fullmatch(r"[0-4] -?\d{1,9}", line.strip()):
        command = struct.pack("<Bi", *map(int, line.split()))
        node.propose(command, lambda code, previous: report(code, f"was {previous}"))
    else:
        node.read(lambda code: report(code, integers.values))


def report(code, result):
    print(result if code == COMMITTED else FAILURES[code], flush=True)


def listen(source, inbox):
    for item in source:
        inbox.put(item)


node_id, *ports = map(int, sys.argv[1:])
if not ports:
    ports = [7001, 7002, 7003]
addresses = {number: ("127.0.0.1", port) for number, port in enumerate(ports, 1)}

file = sqlite3.connect(f"node{node_id}.db")
file.execute("CREATE TABLE IF NOT EXISTS log (record BLOB)")
stored = [pickle.loads(row[0]) for row in file.execute("SELECT record FROM log ORDER BY rowid")]
integers = FiveIntegers()
node = RawNode(node_id, list(addresses), integers, restored=stored)

receiver = socket.socket(type=socket.SOCK_DGRAM)
sender = socket.socket(type=socket.SOCK_DGRAM)
receiver.bind(addresses.pop(node_id))

# Only one thread may call the node, so typed lines and received frames share a queue.
inbox = queue.Queue()
frames = iter(lambda: receiver.recv(250), None)
for source in (sys.stdin, frames):
    threading.Thread(target=listen, args=(source, inbox), daemon=True).start()

while True:
    now_ms = time.monotonic_ns() // 1_000_000
    node.tick(now_ms)
    if record := node.ready():
        with file:  # one transaction, which is durable when this block ends
            if record.snapshot:
                file.execute("DELETE FROM log")
            file.execute("INSERT INTO log VALUES (?)", [pickle.dumps(record)])
    for frame in node.advance():
        for address in addresses.values():
            sender.sendto(frame, address)
    with contextlib.suppress(queue.Empty):
        item = inbox.get(timeout=(node.deadline_ms() - now_ms) / 1000)
        if isinstance(item, str):
            on_line(item)
        else:
            node.step(item, time.monotonic_ns() // 1_000_000)
