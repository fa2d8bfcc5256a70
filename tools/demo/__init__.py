"""The demo: simulated nodes in real time, on any computer.

demo.py          runs them in a thread, at a UDP port; only this file has threads and sockets
running_demo.py  tells other commands whether a demo runs, and where
world.py         the nodes of the simulator, with a clock that follows the real one
collector.py     connects the nodes with hosts, and passes on clicks: buttons, power, speed
apps.py          runs the user's app on each node
app_output.py    shows what these apps print
fake_chip.py     the modules and pins that an app finds; fakes/ has `machine` and others
gateway.py       Wi-Fi and the MQTT broker of a home
bugs.py          a node with a bug, for lessons
browser_demo.py  all of this in a browser; browser_aes.py has its AES
"""
