"""The only code that touches the chip: its radio, flash, clock, watchdog and main loop."""
