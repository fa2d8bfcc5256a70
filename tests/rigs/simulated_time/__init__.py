"""One simulated clock for the host's code, virtual boards and the demo."""
