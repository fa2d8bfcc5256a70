"""The warning of arithmetic on ticks."""

import re
from textwrap import indent

import pytest

from raftnow.client.paths import ROOT
from raftnow.testing import Simulation
from raftnow.tools.app.budget import Footprint

HEAD = "import time, utime\nfrom time import ticks_add, ticks_diff, ticks_ms\n"
MAIN = "async def main(cluster):\n"


def warned_lines(app):
    lines = [line for line in map(str, Footprint(app).forecast()) if "ticks wrap" in line]
    return [int(re.search(r", line (\d+): ", line)[1]) for line in lines]


@pytest.mark.parametrize(
    "body",
    [
        "print(time.ticks_ms() - 5)  # warns",
        "print(5 + utime.ticks_us())  # warns",
        "print(ticks_add(1, 2) >= time.ticks_cpu())  # warns",
        "print(0 < ticks_ms() <= 9)  # warns",
        "print('%d' % (ticks_ms() - 5))  # warns",
        "print((ticks_ms() - 5) // 1000 % 60)  # warns",
        "total = 0\ntotal += ticks_ms()  # warns",
        "now = ticks_ms()\nlast = None\nlast = now\nnow = last\nprint(last > 7)  # warns",
        "last = 0\ndef f():\n    nonlocal last\n    last = ticks_ms()\nprint(last + 1)  # warns",
        "global t\nt = ticks_ms()\ndef f(): return t + 1  # warns",
        "class A:\n t = 0\n def f(self): self.t = ticks_ms()\n def g(self): self.t < 1  # warns",
        # The other operand is 0, or the result is reduced at once.
        "t = ticks_ms()\nprint(t > 0, 0 <= t, t - 0, t == 5, t // 10, t % 10)",
        "t = ticks_ms()\nprint((t - 5) % 9, 7 & (t + 1), ticks_diff(t + 1, t), (t - 1 + 2) & 3)",
        "print(ticks_diff(ticks_ms(), 5) > 9, cluster.clock_ms() - 5)",
        "import random\nrandom.seed(time.ticks_us() + cluster.node.id)",
        # Something else is assigned too, or the name is another variable.
        "t = ticks_ms()\nt = 5\nprint(t - 1)",
        "t = 0\nt = None\nprint(t - 1)",
        "t = ticks_ms()\nt -= 5\nprint(t - 1)",
        "t = ticks_ms()\nfor t in range(3): print(t - 1)",
        "t = ticks_ms()\ndef f(t): return t - 1",
        "t = ticks_ms()\ndef f():\n    nonlocal t\n    t = 5\nprint(t - 1)",
        "class A:\n def f(self): self.t = ticks_ms()\nclass B:\n def f(self): self.t - 1",
        "class A:\n def f(self, t): self.t = ticks_ms(); self.t = t; self.t - 1",
    ],
)
def test_only_the_marked_lines_get_a_warning(app_file, body):
    source = HEAD + MAIN + indent(body, "    ") + "\n"
    marked = [number for number, line in enumerate(source.splitlines(), 1) if "# warns" in line]

    assert warned_lines(app_file(source)) == marked


def test_simulation_warns_of_subtracted_ticks(app_file):
    app = app_file(HEAD + MAIN + "    print(ticks_ms() - 5)\n")

    with pytest.warns(UserWarning, match="line 4: ticks wrap .*`time.ticks_diff`"):
        Simulation(app, nodes=1)


def test_each_page_that_names_ticks_ms_to_apps_names_ticks_diff():
    pages = {page.name: page.read_text() for page in ROOT.glob("docs/**/*.md")}

    lacking = [
        name for name, text in pages.items() if "ticks_ms" in text and "ticks_diff" not in text
    ]

    # This one is about the firmware's own clock.
    assert sorted(lacking) == ["change-raftnow.md"]
