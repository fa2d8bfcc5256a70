"""Runs the tests of board code on MicroPython's Unix port."""
