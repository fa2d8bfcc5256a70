"""Cuts the power at every flash operation."""
