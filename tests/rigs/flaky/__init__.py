"""Runs the fast tests with other seeds, and in other orders."""
