"""Keeping a board running: restarts after crashes, safe mode, the watchdog, and counters."""
