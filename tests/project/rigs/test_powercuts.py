"""`make powercuts` passes a short run, and detects faulty storage implementations."""

import pytest

from raftnow.firmware.flash.ring_storage import RingStorage
from tests.rigs.powercuts import campaign as powercuts

# Offsets in a sector, as in firmware/flash/ring_storage.py.
CLOSED_MARK_AT = 29
RECORDS_AT = 32


@pytest.mark.costly
@pytest.mark.real_time
def test_short_run_passes():
    result = powercuts.run(seeds=6)
    assert result["ok"], result
    assert result["operations"] > 50, result
    assert result["cuts"] > 2 * result["operations"], result


class MarksFirst(RingStorage):
    """Writes the end mark of a record before the record."""

    def _program(self, sector, at, data):
        is_header_or_mark = at < RECORDS_AT or len(data) == 1
        if is_header_or_mark:
            super()._program(sector, at, data)
            return

        # The deliberate bug: the mark is written before the record's data.
        self._flash.writeblocks(sector, b"\0", at)
        self._flash.writeblocks(sector, data, at)


class OmitsClosedMark(RingStorage):
    """Does not mark a full sector, so that the next one is not found."""

    def _mark(self, sector, at):
        if at != CLOSED_MARK_AT:
            super()._mark(sector, at)


class ErasesAtOnce(RingStorage):
    """Erases the old state before the new one is complete."""

    def begin(self):
        old = list(self._chain)
        super().begin()
        for sector in old:
            self.erase_sector(sector)


@pytest.mark.parametrize(
    "storage,expected", [(MarksFirst, "damaged"), (OmitsClosedMark, "not "), (ErasesAtOnce, "not ")]
)
@pytest.mark.costly(fast_cases=1)
def test_faulty_storage_is_detected(storage, expected):
    # `expected` is part of an error: "damaged: <reason>", or "<found state>, not <synced state>".
    results = [powercuts.check_run(storage, seed) for seed in range(1, 9)]
    errors = [error for _operations, _cuts, error in results if error]
    assert any(expected in text for text in errors), errors
