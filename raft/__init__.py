"""The Raft core of raftnow: the consensus protocol and the wire format, without any I/O.

The clock, radio, flash and random numbers are injected, so the same files run on an ESP32, on
virtual boards, in the simulator and in the tests. `raft.core` describes what a driver must do, and
`raft.interfaces` what it must provide. Here, three nodes elect a leader and replicate one write:

>>> from random import Random
>>> from raftnow.firmware.store import kvstore
>>> from raftnow.raft import auth, core, membership, message, settings, wire
>>> from raftnow.tools.sim.memory_storage import MemorySpool
>>> voters = membership.Configuration([(node_id, 1, message.VOTER, 0) for node_id in (1, 2, 3)])
>>> nodes = {}
>>> for node_id in (1, 2, 3):
...     store, spool, rng = kvstore.KeyValueStore(), MemorySpool(), Random(node_id)
...     node = core.Raft(node_id, 1, voters, store, spool, settings.Settings(), rng.randrange)
...     node.start(now_ms=0)
...     nodes[node] = wire.Codec(1, auth.SecretRing(b"the cluster's secret"), node_id, 1)
>>> def broadcast(sender, outgoing):
...     frame, incoming = bytearray(wire.FRAME_MAX), message.Message()
...     length = nodes[sender].encode(outgoing, frame)
...     if outgoing.type == message.APPEND:
...         sender.note_append_sent(outgoing.seq)
...     for receiver, codec in nodes.items():
...         if receiver is not sender and codec.decode(frame, length, incoming) is None:
...             receiver.step(incoming, now_ms)
>>> for now_ms in range(1000):
...     for node in nodes:
...         node.tick(now_ms)
...         if now_ms == 500 and node.role == message.LEADER:
...             index = node.propose(kvstore.set_command("lamp", 1))
...         if node.ready() is not None:
...             node.saved()  # a real driver first writes to its Storage
...         node.send(lambda outgoing: broadcast(node, outgoing))
...         node.apply(lambda index, entry, result: None)
...         node.send_chunks(lambda outgoing: broadcast(node, outgoing))
>>> [node.state_machine.get("lamp") for node in nodes]
[1, 1, 1]
"""
