"""Fetches the official MicroPython images, and the libraries of the examples."""
