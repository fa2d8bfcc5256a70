"""`raftnow monitor`: follows a cluster for months, writes its history, and tells its owner.

monitor.py           the main loop
cluster_follower.py  one link, and all that is learnt through it:
    store_follower.py    the store's changes
    agreement.py         which copy of the store is the cluster's
    event_finder.py      leaders, nodes, locks, apps and health
    crash_logs.py        what the nodes have logged in a gap
    time_setter.py       --set-time
recorder.py          writes that to the history (../history/)
messages/            tells the owner of it
metrics.py           serves the present to Prometheus
"""
