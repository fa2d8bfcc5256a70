"""What a node needs to elect and commit. Only this package changes the core.

Begin with `driver`, which shows what a node does in each step. All other packages reach the core
through `replica`.
"""
