"""The web installer, which runs the code of `raftnow flash` in a browser.

index.html    the markup
install.js    entry point: starts Python, and lets the user select a serial port
browser.py    the page's operations: create or open a cluster file, flash a board
webserial.py  pyserial over Web Serial, for esptool and mpremote
"""
