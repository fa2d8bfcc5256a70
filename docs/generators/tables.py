"""The parts of docs/ that are generated from the code, so that they cannot go out of date."""

import json
import os
import tomllib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from docs.generators import api, architecture, commands, limits, settings, wire_format
from docs.generators.markup import table, with_parts
from raftnow.client.config import home_assistant
from raftnow.client.config.cluster_config import NODES_MAX
from raftnow.client.errors import UserError
from raftnow.client.paths import ROOT
from raftnow.firmware.board import led, usb_tap
from raftnow.firmware.store.kvstore import BYTES_MAX
from raftnow.host_ui.presentation.lessons import LESSONS
from raftnow.tools.app import chips, packing
from raftnow.tools.board_sim.fakes._models import MODELS as SIMULATED_CHIPS
from raftnow.tools.image import images
from raftnow.tools.sim.scenario.scenario import Scenario, path_of
from tests.rigs.fuzz.profiles import PROFILES
from tests.rigs.spec import campaign as spec
from tests.rigs.subset import snippets

README = ROOT / "README.md"
_DOCS = ROOT / "docs"
WIRE_PROTOCOL = _DOCS / "reference" / "wire-protocol.md"
BENCHMARKS = _DOCS / "reference" / "benchmarks.md"
FIRST_BOARDS = _DOCS / "tutorial" / "first-boards.md"
SPECIFICATION = _DOCS / "design" / "specification.md"
ANSWERS = _DOCS / "how-to" / "lesson-answers.md"
APP_ENVIRONMENT = _DOCS / "reference" / "app-environment.md"


def readme_parts() -> dict[str, str]:
    """Return {name: Markdown} for the generated parts of README.md."""
    app = (ROOT / "examples" / "lamp.py").read_text()
    sizes = f"The store holds {BYTES_MAX:,} bytes, and a cluster has at most {NODES_MAX} nodes.\n"
    return {"lamp": f"```python\n{app}```\n", "sizes": sizes}


def contents_parts() -> dict[str, str]:
    """Return {name: Markdown} for docs/README.md: the sections of the website's navigation."""
    sections = []
    for entry in tomllib.loads((ROOT / "zensical.toml").read_text())["project"]["nav"]:
        for title, pages in entry.items():
            if isinstance(pages, list):  # Otherwise the entry is a single page.
                # docs/README.md already lists the tutorial at its top.
                others = [section for section in pages if "Tutorial" not in section]
                sections.append(_section(title, others, level=2))
    return {"contents": "\n".join(sections)}


def _section(title: str, entries: list[Any], level: int) -> str:
    """Return a section of the navigation. Its `entries` are either pages, or sections."""
    if isinstance(entries[0], str):
        body = _links([ROOT / page for page in entries], _DOCS)
    else:
        sections = [section for entry in entries for section in entry.items()]
        body = "\n".join(_section(name, pages, level + 1) for name, pages in sections)
    return f"{'#' * level} {title}\n\n{body}"


def _links(pages: list[Path], folder: Path) -> str:
    """Return a list of links from `folder` to `pages`, with their titles."""
    items = []
    for page in pages:
        heading, _, _ = page.read_text().partition("\n")
        title = heading.removeprefix("# ")
        items.append(f"- [{title}]({os.path.relpath(page, folder)})\n")
    return "".join(items)


def _heap_cell(heap: chips.Heap) -> str:
    return f"{heap.ordinary} KB (worst case: {heap.worst} KB)"


def first_boards_tables() -> dict[str, str]:
    """Return {name: Markdown} for the generated parts of docs/tutorial/first-boards.md."""
    patterns = {
        "is the leader": led.LEADS,
        "follows a leader": led.FOLLOWS,
        "asks for votes": led.CAMPAIGNS,
        "has no leader, or is not a member": led.ALONE,
    }
    rows = []
    for state, pattern in patterns.items():
        steps = [led.is_on(pattern, n * led.STEP_MS) for n in range(led.STEPS)]
        picture = "".join("#" if is_on else "." for is_on in steps)
        rows.append((state, f"`{picture}`"))
    return {"patterns": table(("the board", "its LED, for two seconds"), rows)}


def address_parts() -> dict[str, str]:
    """Return {name: Markdown} for docs/how-to/custom-firmware.md."""
    offsets = [(kind.name, f"`0x{kind.offset:x}`") for kind in images.KINDS.values()]
    return {"addresses": table(("chip", "address"), offsets)}


def specification_parts() -> dict[str, str]:
    """Return {name: Markdown} for docs/design/specification.md, from spec/results.json.

    That file is saved only if no search has found a violation, and each control has found one.
    """
    saved = json.loads(spec.RESULTS.read_text())

    def searches(*parts: str) -> str:
        rows = [
            (name, row["bounds"], saved["controls"][name]["without"])
            for part in parts
            for name, row in saved[part].items()
        ]
        return table(("name", "bounds", "guard that the control removes"), rows)

    guards = [f"- {guard}\n" for guard, row in saved["guards"].items() if not row["violated"]]
    traces, mutants = saved["traces"], saved["mutants"]
    return {
        "searches": searches("quick", "thorough"),
        "simulations": searches("simulations"),
        "guards": "".join(guards),
        "traces": (
            f"TLC accepts the traces of {traces['scenarios']} scenarios and {traces['runs']} fuzz"
            f" runs.\nIt detects {len(mutants['detected'])} of the core's {mutants['mutants']}"
            " deliberate bugs, the *mutants*.\n"
        ),
    }


def answers_tables() -> dict[str, str]:
    """Return {name: Markdown} for the generated parts of docs/how-to/lesson-answers.md."""
    lessons = [Scenario(path_of(name)) for name in LESSONS]
    rows = [
        (str(number), question, f"**{answer}.** {moral}")
        for number, lesson in enumerate(lessons, 1)
        for question, answer, moral in zip(
            lesson.questions, lesson.answers, lesson.morals, strict=True
        )
    ]
    return {"lessons": table(("lesson", "question", "what happens, and why"), rows)}


def _usable_chips() -> list[tuple[str, chips.Model, bool]]:
    """Return (name, model, whether it keeps Bluetooth) of each chip that can always run an app."""
    usable = []
    for name, model in chips.MODELS.items():
        if model.app_kb().worst:
            usable.append((name, model, False))
        if model.bluetooth_kb:
            usable.append((f"{name}, if the app uses [Bluetooth](#bluetooth)", model, True))
    return [*usable, ("a board whose image uses its PSRAM", chips.PSRAM, False)]


def app_environment_parts() -> dict[str, str]:
    """Return {name: Markdown} for the generated parts of docs/reference/app-environment.md."""
    rows = [
        (
            name,
            _heap_cell(model.app_kb(keeps_bluetooth=keeps)),
            _heap_cell(model.app_kb(app_wifi=True, keeps_bluetooth=keeps)),
            _heap_cell(model.app_kb(may_be_gateway=True, keeps_bluetooth=keeps)),
            "yes" if model.has_tls else "no",
        )
        for name, model, keeps in _usable_chips()
    ]
    head = (
        "chip",
        "heap for an app",
        "with `app_wifi`",
        "on a node that may be the gateway",
        "memory for TLS",
    )
    bundle_kb = packing.SIZE_MAX // 1024
    return {
        "size": table(head, rows),
        "tasks": _heap_details(),
        "bundle": (
            f"An app's compiled code, libraries and other files may total {bundle_kb} KB at most.\n"
        ),
    }


def _heap_details() -> str:
    """Return a Markdown list of what else affects the heap of an app."""
    results = _ram_results()
    task_bytes = results["basics"]["task_bytes"]
    waiting_bytes = results["basics"]["waiting_task_bytes"]
    sockets_kb = results["sockets"]["code_bytes"] / 1024
    resolver_kb = results["sockets"]["resolver_bytes"] / 1024
    fewer_kb = chips.WITHOUT_BLUETOOTH.node.worst - chips.WITHOUT_BLUETOOTH.large_kb
    return (
        f"- A task takes {task_bytes} bytes, or {waiting_bytes} bytes while it waits in `set`."
        " Inside a lock it takes more, and the first such task also loads a module."
        " So does the first `cluster.output`.\n"
        f"- With `app_wifi`, the worst case has {chips.WIFI_TASKS} writing tasks instead of eight."
        f" The gateway's figures assume {chips.GATEWAY_TASKS} writing task on each node.\n"
        f"- In a cluster of 15 nodes, the worst case leaves the app {fewer_kb} KB less.\n"
        "- An open [USB link](../how-to/links-and-range.md#the-usb-link) borrows up to"
        f" {usb_tap.TAP_BYTES / 1024:g} KB, which the node still reports as free."
        f" The link opens only on a node with {usb_tap.NEEDS_BYTES // 1024} KB free.\n"
        f"- [Sockets](#sockets) take {sockets_kb:.1f} KB if an app uses them."
        f" The app's first lookup of a host name takes another {resolver_kb:.1f} KB.\n"
    )


def differences_parts() -> dict[str, str]:
    """Return {name: Markdown} for the known differences in docs/reference/app-environment.md."""
    rows = [
        (what, "`" + example.replace("\n", "`<br>`") + "`", f"`{board}`", f"`{simulated}`")
        for what, example, board, simulated in snippets.DIFFERENCES
    ]
    count = sum(map(len, snippets.load().values()))
    text = (
        "Simulated nodes run your app on CPython, which differs from MicroPython."
        f" To find the differences, raftnow's own tests run {count} snippets of code on a simulated"
        " node and on the official MicroPython image."
        " Each snippet must behave the same on both, or get an error or a warning from the check."
        "\nThe following differences remain. MicroPython's own documentation [lists rarer ones]"
        "(https://docs.micropython.org/en/v1.27.0/genrst/index.html).\n\n"
    )
    heads = "on a board", "example", "board", "simulated node"
    return {"differences": text + table(heads, rows)}


def fuzz_tables() -> dict[str, str]:
    """Return {name: Markdown} for the section on the simulator in docs/design/internals.md."""
    rows = [(f"`{name}`", profile.summary) for name, profile in PROFILES.items()]
    return {"fuzz profiles": table(("profile", "what it tries"), rows)}


def _ram_results() -> dict:
    results = json.loads((ROOT / "tests/rigs/ram/results.json").read_text())
    if not results["ok"]:
        raise UserError(f"'make ram' must pass first, but it has missed {results['missed']}")
    return results


def internals_tables() -> dict[str, str]:
    """Return {name: Markdown} for docs/design/internals.md, from the last `make ram`."""
    results = _ram_results()
    cases = "node", "node_bluetooth", "wifi_bluetooth"
    full_kb, plain_kb, wifi_kb = (results[case]["heap_bytes"] / 1000 for case in cases)
    heap = (
        f"The heap has {full_kb:.0f} KB. With Bluetooth, it has {plain_kb:.0f} KB, or"
        f" {wifi_kb:.0f} KB if the node may use a router.\n"
    )

    operations = {
        "get": "`get`",
        "items": "`items`, before its pairs are decoded",
        "records": "filling one frame with keys for a host",
        "set": "`set`",
        "add": "`add`",
        "delete": "`delete`",
        "update": "`update` of five keys",
        "pack": "packing a snapshot",
        "restore": "restoring a snapshot",
    }
    times = [(text, results["basics"][f"{name}_ms"]) for name, text in operations.items()]
    return {
        "heap": heap,
        "store times": table(("with a full store", "ms"), times),
    }


def home_assistant_parts() -> dict[str, str]:
    """Return {name: Markdown} for docs/how-to/home-assistant.md."""
    sizes = _ram_results()["entities"]
    size_list = ", ".join(f"`{name}` ({size} bytes)" for name, size in sizes.items())
    costs = (
        "An app has less heap on a node that may be the gateway.\n"
        "[The heap figures](../reference/app-environment.md#size) assume five entries under"
        f" `entities`: {size_list}.\n"
        "Each further entry takes a similar amount of heap from the app.\n"
    )
    return {"costs": costs}


def entity_parts() -> dict[str, str]:
    """Return {name: Markdown} for the entities in docs/reference/cluster-toml.md."""
    rows = [
        (f"`{name}`", _as_code(component.options))
        for name, component in home_assistant.COMPONENTS.items()
    ]
    common = _as_code(home_assistant.COMMON_OPTIONS)
    return {"options": table(("`component`", "options"), [("all", common), *rows])}


def _as_code(words: str) -> str:
    """Format each of the `words` as code, with commas between them."""
    return ", ".join(f"`{word}`" for word in words.split())


def hardware_parts() -> dict[str, str]:
    """Return {name: Markdown} for the generated parts of docs/how-to/simulate-hardware.md."""
    rows = []
    for name, model in SIMULATED_CHIPS.items():
        flash = sorted(model.flash + model.usually_flash)
        pins = model.pins, flash, model.input_only, model.analog, model.ext0, model.ext1, model.gpio
        rows.append((name, *map(_format_ranges, pins), chips.model(name).timers))
    wakes = ("`wake_on_ext0`", "`wake_on_ext1`", "`wake_on_gpio`")
    example = (ROOT / "examples" / "host" / "weather_hardware.py").read_text()
    return {
        # tests/examples/test_weather.py runs this example.
        "bme280": f"```py\n{example}```\n",
        "chips": table(("chip", "pins", "flash", "input only", "`ADC`", *wakes, "timers"), rows),
    }


def raft_core_parts() -> dict[str, str]:
    """Return {name: Markdown} for the generated part of docs/how-to/raft-core.md."""
    example = (ROOT / "examples" / "host" / "five_integers.py").read_text()
    # tests/raft/simulated/test_raw_node.py runs this example.
    return {"example": f"```py\n{example}```\n"}


def _format_ranges(numbers: Sequence[int]) -> str:
    """Return ascending `numbers` as a string like "0–3, 7"."""
    # Find the first and the last number of each run of consecutive numbers.
    firsts = [number for number in numbers if number - 1 not in numbers]
    lasts = [number for number in numbers if number + 1 not in numbers]
    spans = zip(firsts, lasts, strict=True)
    texts = [str(first) if first == last else f"{first}–{last}" for first, last in spans]
    return ", ".join(texts) if texts else "none"


# Maps each document to the function that generates its parts.
DOCUMENTS = {
    README: readme_parts,
    architecture.DOCUMENT: architecture.parts,
    WIRE_PROTOCOL: wire_format.parts,
    _DOCS / "reference" / "app-api.md": api.app_parts,
    _DOCS / "reference" / "host-api.md": api.host_parts,
    _DOCS / "reference" / "testing-api.md": api.testing_parts,
    _DOCS / "reference" / "commands.md": commands.parts,
    _DOCS / "reference" / "cluster-toml.md": lambda: settings.parts() | entity_parts(),
    _DOCS / "design" / "internals.md": lambda: internals_tables() | fuzz_tables(),
    _DOCS / "design" / "limits.md": limits.parts,
    FIRST_BOARDS: first_boards_tables,
    _DOCS / "how-to" / "custom-firmware.md": address_parts,
    SPECIFICATION: specification_parts,
    ANSWERS: answers_tables,
    APP_ENVIRONMENT: lambda: app_environment_parts() | differences_parts(),
    _DOCS / "how-to" / "simulate-hardware.md": hardware_parts,
    _DOCS / "how-to" / "home-assistant.md": home_assistant_parts,
    _DOCS / "how-to" / "raft-core.md": raft_core_parts,
    _DOCS / "README.md": contents_parts,
}


def regenerate(path: Path, text: str) -> str:
    """Return `text` with its generated parts updated. `path` says which document it is.

    Raises ValueError if a marker is missing.
    """
    return with_parts(path, text, DOCUMENTS[path]())
