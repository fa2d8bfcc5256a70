"""What can be done to a world, and how a line of a scenario spells it."""
