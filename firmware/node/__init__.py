"""What a node needs to elect and commit. Only this package changes the core.

Begin with `driver`, the order of a step. All other packages reach the core through `replica`.
"""
