"""What must hold in every simulated run. World imports these modules, not the reverse.

invariants.py       lists all properties, and checks them after every event
frames.py           checks the properties of frames: presence, relaying and airtime
safety.py           Raft's safety invariants, for any set of Raft cores
history.py          records the calls and results of the clients
linearizability.py  checks that such a history is linearizable
"""
