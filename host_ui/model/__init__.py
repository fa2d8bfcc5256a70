"""What a host knows about a cluster, independent of any user interface.

From the top down:

    presentation/   what a user interface shows, as plain data
    history/        the cluster over time, live or recorded
    state/          the cluster at one moment, and the checks of Raft's invariants
"""
