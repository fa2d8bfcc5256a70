"""The parts of a simulated node: its clock, its radio and its flash."""
