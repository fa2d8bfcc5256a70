"""What runs on the official image.

power_on.py                   boots the firmware
linked_hardware.py            the hardware of power_on.py
app.py, *_app.py              apps that the board runs
waiting_tasks.py, sockets.py  measure an app's tasks, and its sockets
"""
