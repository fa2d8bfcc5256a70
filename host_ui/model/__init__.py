"""What a host knows about a cluster, independent of any user interface.

From the bottom up:

    state/          the cluster at one moment, and the checks of Raft's invariants
    history/        the cluster over time, live or recorded
    presentation/   what a user interface shows, as plain data
"""
