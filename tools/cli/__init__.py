"""The `raftnow` command. main.py dispatches to the other modules, one per topic."""
