"""What a node reports about its firmware (firmware.node.update_requests.REPORT)."""

from struct import calcsize, unpack_from
from typing import NamedTuple

from raftnow.client.config.cluster_config import OWN_BUILD
from raftnow.firmware.node import update_requests as requests


class FirmwareReport(NamedTuple):
    """A node's firmware, and where it lies.

    Attributes:
        start_files, config, stored_formats: Its versions of these (firmware.versions).
        slots: The number of its application partitions.
        slot: The one that it runs, 0 or 1.
        state: SETTLED, ON_TRIAL or ROLLED_BACK.
        flash_mb: The size of its flash, as far as it is used.
        chip: Its chip's id in an image header.
        digest: Its tools.build.firmware_digest, or OWN_BUILD.
        machine: The hardware for which its MicroPython was built.
    """

    start_files: int
    config: int
    stored_formats: int
    slots: int
    slot: int
    state: int
    flash_mb: int
    chip: int
    digest: str
    machine: str

    @property
    def is_on_trial(self) -> bool:
        return self.state == requests.ON_TRIAL

    @property
    def is_rolled_back(self) -> bool:
        return self.state == requests.ROLLED_BACK

    def has_given_up(self, digest: str, recorded: str) -> bool:
        """Return whether the node has gone back from the firmware `digest` after its trial.

        A node reports any rollback alike. But only confirmed firmware is `recorded` for it in the
        cluster file.
        """
        return self.is_rolled_back and recorded == digest != self.digest

    @classmethod
    def read(cls, answer: bytes) -> FirmwareReport | None:
        """Decode an answer. Return None if the node is too old, or has no heap for a report."""
        end = len(requests.DONE) + calcsize(requests.REPORT)
        if len(answer) < end or not answer.startswith(requests.DONE):
            return None
        *numbers, digest = unpack_from(requests.REPORT, answer, len(requests.DONE))
        digest = digest.rstrip(b"\0").decode(errors="replace") or OWN_BUILD
        return cls._make([*numbers, digest, answer[end:].decode(errors="replace")])
