"""Finds out what a simulated node and a board have in common."""
