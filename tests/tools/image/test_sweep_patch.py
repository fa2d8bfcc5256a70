"""The repair of MicroPython's garbage collector, in its real code."""

import pytest

from raftnow.tools.image import images, sweep_patch
from raftnow.tools.image.application import Application
from raftnow.tools.image.freeze import freeze
from tests.rigs.chip.interpreter import OfficialInterpreter, with_firmware
from tests.rigs.downloads.other_images import OTHERS, OTHERS_FOLDER

pytestmark = pytest.mark.needs("images")

AREA_BYTES = 20_000
# A tuple of one item takes one block. The first that lies far from the others is alone in its area.
GROW = b"""
import gc

def grow():
    global chain
    chain = (gc,)
    first = id(chain)
    while id(chain) - first < 1 << 20:
        chain = (chain,)
    gc.collect()

grow()
"""
DROP = b"""
import gc
chain = None
gc.collect()
"""


@pytest.mark.slow
def test_added_area_is_kept_while_its_first_block_is_alive_and_no_longer():
    changes = []
    with OfficialInterpreter(with_firmware({"grow.py": GROW, "drop.py": DROP})) as chip:
        chip.offer_memory(largest_block=lambda: AREA_BYTES, on_change=changes.append)

        chip.run("grow")
        assert changes == [AREA_BYTES]

        chip.run("drop")
        chip.run("drop")  # In the full heap, the first run's own objects lay in the new area.
        assert changes == [AREA_BYTES, -AREA_BYTES]


OTHER_BUILDS = [pytest.param(name, marks=pytest.mark.needs("other images")) for name in OTHERS]


@pytest.mark.parametrize("name", [*images.KINDS, *OTHER_BUILDS])
@pytest.mark.costly
def test_faulty_code_is_found_and_is_gone_after_freezing(name):
    file = OTHERS_FOLDER / name if name in OTHERS else None
    _, application = images.get(images.KINDS[OTHERS.get(name, name)], file).application

    assert sweep_patch.find(Application(application))
    assert sweep_patch.find(Application(freeze(application, {}))) == []
