"""Integers that survive a power cut, in the NVS of the ESP32, apart from the file system."""

# APP: the app that the cluster runs; GOOD_APP: the last one that ran well for a minute.
# PATCH: the patch to the firmware, negative if it is not used; GOOD_PATCH: the last one with which
# this board has found a leader.
APP, GOOD_APP, PATCH, GOOD_PATCH = "program", "good program", "patch", "good patch"


class NvsIntegers:
    """Numbers by name, of at most 15 characters. Raises OSError if NVS cannot be opened."""

    def __init__(self):
        import esp32  # not on a host

        self._nvs = esp32.NVS("raftnow")

    def get(self, name):
        """The number `name`, 0 if there is none."""
        try:
            return self._nvs.get_i32(name)
        except OSError:
            return 0

    def set(self, name, value):
        """Save number `name`; returns when that is durable. Writes only if it changes. Returns
        False if there is no space: an app may have filled NVS, and the board must go on."""
        if self.get(name) != value:
            try:
                self._nvs.set_i32(name, value)
                self._nvs.commit()
            except OSError:
                return False
        return True
