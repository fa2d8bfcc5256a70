"""Persistent integers in the ESP32's NVS, which is separate from the file system."""

import esp32


class NvsIntegers:
    """Integers with names of up to 15 characters. Raises OSError if NVS cannot be opened."""

    def __init__(self) -> None:
        self._nvs = esp32.NVS("raftnow")

    def get(self, name: str) -> int:
        """Return the integer `name`, or 0 if it is not set."""
        try:
            return self._nvs.get_i32(name)
        except OSError:
            return 0

    def set(self, name: str, value: int) -> bool:
        """Store the integer `name` durably. An unchanged value is not written.

        Returns:
            False if NVS is full. That raises no error, because the board must keep running even if
            an app has filled NVS.
        """
        if self.get(name) != value:
            try:
                self._nvs.set_i32(name, value)
                self._nvs.commit()
            except OSError:
                return False
        return True
