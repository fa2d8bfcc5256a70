"""Remedies that several messages name, in the form in which the user must type them."""

from raftnow.host_ui.client.text.printing import shell_words
from raftnow.host_ui.client.usb.ports import Port


def how_to_erase(port: Port | None) -> str:
    """Say how to erase the board at `port` and no other. None is a board that is not plugged in.

    Without --port, esptool erases the first board that answers.
    """
    # On native USB, the serial number is the MAC address. Such boards may swap the names of their
    # ports when they restart, as they do after the survey.
    if port is None or (port.mac and port.serial_number == port.mac):
        return "unplug all other boards, and erase it with 'esptool erase-flash'"
    command = shell_words("esptool", "--port", port.name, "erase-flash")
    return f"erase it with '{command}'"
