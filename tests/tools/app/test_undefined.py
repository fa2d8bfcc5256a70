"""The app check finds misspelt names, and accepts those that only MicroPython defines."""

import pytest

from raftnow.client.errors import UserError
from raftnow.tools.app import modules
from tests.support.app_folder import MAIN, write
from tests.support.cli import output_of
from tests.support.demo_cluster import DemoCluster


def warnings_about(folder, code, library=""):
    app = write(folder, {"dust.py": f"{code}\n{MAIN}", "lib/driver.py": library})
    return modules.find_with_warnings(app)[1]


@pytest.mark.parametrize(
    "code",
    [
        "if input():\n    motr.on()",
        "if input() == 'config_version':\n    motr.on()",
        "if input() == 'version':\n    motr.on()",
        "try:\n    motr.on()\nexcept Exception:\n    pass",
        "try:\n    motr.on()\nexcept:\n    pass",
        "def start(self):\n    self.motr = motr\nstart(None)",
        "\nprint(f'{motr}')",
        "while input():\n    motr += 1",
        "def f():\n    motr.on()\nf(later)",
        "\nspeed: int = motr",
        "while input():\n    motr = motr + 1",
        "import time; time.speed = 1\nmotr.on()",
    ],
)
def test_undefined_name_is_refused_with_its_line(tmp_path, code):
    with pytest.raises(UserError, match="dust.py, line 2: `motr` is not defined"):
        warnings_about(tmp_path, code)


def test_forgotten_global_is_refused(tmp_path):
    with pytest.raises(UserError, match="line 3: `count` .* `global count`"):
        warnings_about(tmp_path, "count = 0\ndef tick():\n    count += 1\ntick()")


@pytest.mark.parametrize(
    "code",
    [
        "LIMIT = const(3)",
        "class Chip:\n    _REG = const(3)\n    def read(self):\n        return _REG\nChip().read()",
        "def f(pin: Pin, *pins: 'Pin') -> Optional[int]:\n    level: Level = 1\nf(1)",
        "@micropython.bytecode\ndef f():\n    pass",
        "try:\n    unicode\nexcept NameError:\n    pass",
        "def f():\n    global motor\n    motor = 1\nf()\nprint(motor)",
        "from time import *\nsleep_ms(2)",
        "class Chip:\n    _REG: int = const(3)\nprint(_REG)",
        "TABLE = [1]\ndef f():\n    return TABLE[0]\nf()\ndel TABLE",
        "import builtins\nbuiltins.log = print\nlog(1)",
        "print(execfile, __name__, __file__)",
    ],
)
def test_name_that_works_on_a_board_is_accepted(tmp_path, code):
    assert warnings_about(tmp_path, code) == []


@pytest.mark.parametrize(
    "code, library",
    [
        ("def f():\n    motr.on()", ""),
        ("import driver\ndriver.f()", "def f():\n    motr.on()"),
        ("for n in range(3):\n    print(n and motr)\n    motr = n", ""),
        ("import sys\nif sys.platform == 'pyboard': motr.on()", ""),
        ("for n in range(3):\n    motr = motr + n if n else 0", ""),
        ("for n in range(3):\n    motr = n and motr", ""),
        ("try: pass\nexcept OSError as motr: (lambda: motr)()", ""),
        ("globals().update(motr=1)\nprint(motr)", ""),
        ("exec('motr = 1')\nprint(motr)", ""),
        ("import driver\nprint(motr)", "import builtins\nbuiltins.motr = 1"),
        ("import driver\nprint(motr)", "import builtins\nsetattr(builtins, 'motr', 1)"),
        ("import driver\nprint(motr)", "import dust\ndust.motr = 1"),
    ],
    ids=[
        "unused",
        "library",
        "from the last iteration",
        "another platform",
        "conditional in a loop",
        "`and` in a loop",
        "closure in except",
        "globals",
        "exec",
        "another module's built-in",
        "setattr",
        "set by another module",
    ],
)
def test_undefined_name_that_may_do_no_harm_is_a_warning(tmp_path, code, library):
    (warning,) = warnings_about(tmp_path, code, library)

    assert "line 2: `motr` is not defined" in warning


def test_push_sends_nothing_if_a_name_is_undefined(app_file):
    with DemoCluster(3) as demo:
        output = output_of("app", "push", app_file(MAIN + "    motr.on()\n"), on=demo, code=1)

    assert "line 3: `motr` is not defined" in output
    assert "sending" not in output
