"""Turns the facts into an action for each board. It talks to no board."""
