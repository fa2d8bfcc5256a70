"""The USB link, through which a host reaches its cluster by the cable of any node.

The node's end is firmware/board/usb_tap.py.

    port_record.py   what is known about a serial port
    ports.py         finds and opens the serial ports of boards, also for the flasher
    tap_protocol.py  the protocol on one cable; it does no I/O
    cable.py         that protocol on an open port
    radio.py         chooses among the cables, and presents the chosen one as a collector's radio
    server.py        runs a collector with that radio, for all commands on this host
"""
