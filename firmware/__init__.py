"""The firmware of a node: `start` initialises it, `node` is its main loop, `cluster` its API."""
