"""What must hold in every simulated run. The world calls these; they do not import it.

invariants.py       lists all properties, and checks them after every event
frames.py           checks those of frames: presence, relaying and airtime
safety.py           Raft's safety invariants, which rigs/explore checks too
linearizability.py  checks the calls and results of the clients
"""
