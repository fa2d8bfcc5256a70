"""Talks to a board, through its bootloader (esptool) or its REPL (mpremote)."""
