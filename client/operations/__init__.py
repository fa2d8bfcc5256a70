"""Single operations on a cluster, for the viewer and the commands, such as faults and pushes.

A command's procedure, which combines them or uses the cluster file, is in tools/admin/.
"""
