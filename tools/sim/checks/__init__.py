"""What must hold in every simulated run. The simulator calls these; they do not import it.

invariants.py       lists all properties, and checks them after every event
safety.py           Raft's safety invariants, which rigs/explore checks too
histories.py        collects the calls and results of the clients
linearizability.py  checks such a history
holders.py          apps that compete for a lock, and the checks of locks
"""
