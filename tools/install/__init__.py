"""The page *Install*: it does what `raftnow flash` does, in a browser and with the same code.

index.html    what a person sees
install.js    wires it: starts Python, and lets the person choose a port
browser.py    what the page asks for: a cluster file, a board
webserial.py  pyserial over Web Serial, for esptool and mpremote
"""
