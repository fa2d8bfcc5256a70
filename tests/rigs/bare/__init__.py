"""Runs the tests with system libraries, programs and fonts hidden."""
