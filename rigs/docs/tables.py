"""The parts of docs/ that are generated from the code, so that they cannot go out of date."""

import json
import os
import tomllib

from raftnow.firmware.board import led, usb_tap
from raftnow.firmware.store.kvstore import BYTES_MAX
from raftnow.host_ui.client import entities
from raftnow.host_ui.client.cluster_config import NODES_MAX
from raftnow.host_ui.client.errors import UserError
from raftnow.host_ui.model.lessons import LESSONS
from raftnow.tools.app import chips, packing
from raftnow.tools.build import ROOT
from raftnow.tools.image import images
from raftnow.tools.sim.board.fakes._models import MODELS as SIMULATED_CHIPS
from raftnow.tools.sim.scenario.scenario import Scenario, found
from rigs import snippets
from rigs.docs import api, commands, settings, wire_format
from rigs.docs.markup import table, with_parts
from rigs.fuzz.profiles import PROFILES
from rigs.spec import campaign as spec

README = ROOT / "README.md"
_DOCS = ROOT / "docs"
WIRE_PROTOCOL = _DOCS / "reference" / "wire-protocol.md"
BENCHMARKS = _DOCS / "reference" / "benchmarks.md"
FIRST_BOARDS = _DOCS / "tutorial" / "first-boards.md"
SPECIFICATION = _DOCS / "design" / "specification.md"
ANSWERS = _DOCS / "how-to" / "lesson-answers.md"
APP_ENVIRONMENT = _DOCS / "reference" / "app-environment.md"


def readme_parts():
    """Return {name: Markdown} for the generated parts of README.md."""
    app = (ROOT / "examples" / "lamp.py").read_text()
    sizes = "**Memory is tight.** An app ordinarily gets [%d KB on an ESP32](%s), %d KB beside\n"
    sizes += "the MQTT gateway, and %d KB on an S3 (at worst %d, %d and %d).\n"
    sizes += "The store holds %s bytes, for at most %d nodes.\n"
    esp32 = chips.MODELS[chips.ESP32]
    s3 = chips.MODELS["ESP32-S3"]
    ordinary, worst = zip(esp32.app_kb(), esp32.app_kb(True), s3.app_kb(), strict=True)
    heap = ordinary[0], "docs/reference/app-environment.md#size", *ordinary[1:], *worst
    return {
        "lamp": f"```python\n{app}```\n",
        "sizes": sizes % (*heap, format(BYTES_MAX, ","), NODES_MAX),
    }


def contents_parts():
    """Return {name: Markdown} for docs/README.md: the sections of the website's navigation."""
    sections = []
    for entry in tomllib.loads((ROOT / "zensical.toml").read_text())["project"]["nav"]:
        for title, pages in entry.items():
            if isinstance(pages, list) and title != "Tutorial":  # the page begins with that
                sections.append(f"## {title}\n\n{_links([ROOT / p for p in pages], _DOCS)}")
    return {"contents": "\n".join(sections)}


def _links(pages, folder):
    """Return a list of links from `folder` to `pages`, with their titles."""
    titles = [page.read_text().partition("\n")[0].removeprefix("# ") for page in pages]
    paths = [os.path.relpath(page, folder) for page in pages]
    return "".join("- [{}]({})\n".format(*link) for link in zip(titles, paths, strict=True))


def first_boards_tables():
    """Return {name: Markdown} for the generated parts of docs/tutorial/first-boards.md."""
    rows = []
    for state, pattern in led.PATTERNS:
        steps = [led.is_on(pattern, n * led.STEP_MS) for n in range(led.STEPS)]
        rows.append((state, "`{}`".format("".join("#" if on else "." for on in steps))))
    memory = [
        (name, "%d KB (%d)" % model.app_kb(), "%d KB (%d)" % model.app_kb(may_be_gateway=True))
        for name, model in _usable_chips().items()
    ]
    offsets = [(kind.name, f"`0x{kind.offset:x}`") for kind in images.KINDS.values()]
    return {
        "patterns": table(("the board", "its LED, for two seconds"), rows),
        "addresses": table(("chip", "address"), offsets),
        "memory": table(("chip", "heap for your app", "beside the MQTT gateway"), memory),
    }


def specification_parts():
    """Return {name: Markdown} for the generated parts of docs/design/specification.md."""
    heads = ("bounds", "states", "CPU seconds", "result")
    return {
        "searches": table(("search", *heads, "control"), spec.search_rows("quick", "thorough")),
        "simulations": table(("simulation", *heads, "control"), spec.search_rows("simulations")),
        "guards": table(("without the guard", *heads), spec.unneeded_guard_rows()),
        "traces": spec.traces_text(),
    }


def answers_tables():
    """Return {name: Markdown} for the generated parts of docs/how-to/lesson-answers.md."""
    lessons = [Scenario(found(name)) for name in LESSONS]
    rows = [(lesson.question, f"**{lesson.answer}.** {lesson.moral}") for lesson in lessons]
    return {"lessons": table(("question", "what happens, and why"), rows)}


def _usable_chips() -> dict[str, chips.Model]:
    models = {name: model for name, model in chips.MODELS.items() if model.app_kb().worst}
    return models | {"a board whose image uses its PSRAM": chips.PSRAM}


def app_environment_parts():
    """Return {name: Markdown} for the generated parts of docs/reference/app-environment.md."""
    rows = [
        (
            name,
            "%d (%d)" % model.app_kb(),
            "%d (%d)" % model.app_kb(app_wifi=True),
            "%d (%d)" % model.app_kb(True),
            "yes" if model.has_tls else "no",
        )
        for name, model in _usable_chips().items()
    ]
    head = (
        "chip",
        "heap for an app, KB",
        "with `app_wifi`",
        "on a node that may be the gateway",
        "memory for TLS",
    )
    fewer_kb = chips.APP_KB.worst - chips.LARGE_APP_KB
    tasks = "A task takes %d bytes, or %d while it waits in `set`. A gateway's worst case has"
    tasks += " %d writing tasks instead of eight.\nWith 15 nodes, the worst case is %d KB lower.\n"
    tasks += (
        f"An open [USB link](../how-to/manage-a-cluster.md#the-usb-link) borrows up to"
        f" {usb_tap.TAP_BYTES / 1024:g} KB, which still count as free.\n"
        f"It opens only on a node with {usb_tap.NEEDS_BYTES // 1024} KB free.\n"
    )
    sockets = _ram_results()["sockets"]
    tasks += (
        f"[Sockets](#sockets) take {sockets['code_bytes'] / 1024:.1f} KB if an app uses them,"
        f" and its first lookup of a name another {sockets['resolver_bytes'] / 1024:.1f} KB.\n"
    )
    task_bytes = [_ram_results()["basics"][name] for name in ("task_bytes", "waiting_task_bytes")]
    return {
        "size": table(head, rows),
        "tasks": tasks % (*task_bytes, chips.GATEWAY_TASKS, fewer_kb),
        "bundle": "An app has at most %d KB of compiled code and files, libraries included.\n"
        % (packing.SIZE_MAX // 1024),
    }


def differences_parts():
    """Return {name: Markdown} for the known differences in docs/reference/app-environment.md."""
    rows = [(what, *(f"`{code}`" for code in rest)) for what, *rest in snippets.DIFFERENCES]
    count = sum(map(len, snippets.load().values()))
    text = "A test runs %d snippets on the official image. Each has the same outcome on a simulated"
    text += " node, or is rejected beforehand.\nThese differences are known and remain:\n\n"
    heads = "on a board", "example", "board", "simulated node"
    return {"differences": text % count + table(heads, rows)}


def fuzz_tables():
    """Return {name: Markdown} for the section on the simulator in docs/design/internals.md."""
    block = sum(profile.share for profile in PROFILES.values())
    rows = []
    for name, profile in PROFILES.items():
        groups = [" or ".join(f"`{trait.name}`" for trait in group) for group in profile.choices]
        rows.append((f"`{name}`", profile.share, profile.summary, "; ".join(groups)))
    headings = "profile", f"runs of {block}", "what it tries", "traits"
    return {"fuzz profiles": table(headings, rows)}


def _ram_results() -> dict:
    results = json.loads((ROOT / "rigs" / "ram" / "results.json").read_text())
    if not results["ok"]:
        raise UserError(
            "'make ram' must pass first, but it has missed {}".format(results["missed"])
        )
    return results


def internals_tables():
    """Return {name: Markdown} for docs/design/internals.md, from the last `make ram`."""
    results = _ram_results()

    def row(case: str, text: str) -> tuple:
        found = results[case]
        held = "%d KB" % (found["app_bytes"] // 1024) if found["app_bytes"] else "its own"
        heap = "%.0f KB" % (found["heap_bytes"] / 1000)
        block = "%.1f KB" % (found["largest_block_bytes"] / 1024)
        allocation = "%d bytes" % found["largest_allocation_bytes"]
        return f"`{case}`", text, heap, held, "%d KB" % found["spare_kb"], block, allocation

    heap = [
        row("ordinary", "one of three, with few keys and one task"),
        row("ordinary_wifi", "the same with `app_wifi`"),
        row("ordinary_gateway", "the same as the active gateway"),
        row("node", "a node that uses no router"),
        row("wifi", "with `app_wifi`"),
        row("gateway", "the active gateway, with five entities and %d tasks" % chips.GATEWAY_TASKS),
        row("large", "one of 15 nodes, whose tasks pause"),
        row("weather", "the weather station, on an ordinary cluster's gateway"),
        row("web", "the station's two drivers and microdot, with `app_wifi`"),
    ]
    head = "case", "node", "heap", "held by the app", "lowest free memory reported"
    times = [
        (text, results["basics"][name + "_ms"])
        for name, text in (
            ("get", "`get`"),
            ("items", "`items`, before its pairs are decoded"),
            ("records", "a frame of keys for a host"),
            ("set", "`set`"),
            ("add", "`add`"),
            ("delete", "`delete`"),
            ("update", "`update` of five keys"),
            ("pack", "packing a snapshot"),
            ("restore", "restoring it"),
        )
    ]
    return {
        "heap": table((*head, "largest block", "largest allocation"), heap),
        "store times": table(("with a full store", "ms"), times),
    }


def home_assistant_parts():
    """Return {name: Markdown} for docs/how-to/home-assistant.md."""
    costs = ", ".join("`%s` %d" % item for item in _ram_results()["entities"].items())
    text = "The %s for an app beside the gateway allow for five entries, which take these bytes"
    text += " of heap:\n%s. Each further one takes about as much from the app.\n"
    rows = [
        (f"`{name}`", ", ".join(f"`{option}`" for option in component.options.split()))
        for name, component in entities.COMPONENTS.items()
    ]
    common = ", ".join(f"`{option}`" for option in entities.COMMON_OPTIONS.split())
    return {
        "costs": text % (chips.GATEWAY_APP_KB, costs),
        "options": table(("`component`", "options"), [("all", common), *rows]),
    }


def hardware_parts():
    """Return {name: Markdown} for the generated parts of docs/how-to/simulate-hardware.md."""
    rows = []
    for name, model in SIMULATED_CHIPS.items():
        pins = model.pins, model.input_only, model.analog, model.ext0, model.ext1, model.gpio
        rows.append((name, *map(_spans, pins), model.timers))
    wakes = ("`wake_on_ext0`", "`wake_on_ext1`", "`wake_on_gpio`")
    example = (ROOT / "examples" / "host" / "weather_hardware.py").read_text()
    return {
        "bme280": f"```py\n{example}```\n",  # tests/examples/test_weather.py runs it
        "chips": table(("chip", "pins", "input only", "`ADC`", *wakes, "timers"), rows),
    }


def raft_core_parts():
    """Return {name: Markdown} for the generated part of docs/how-to/raft-core.md."""
    example = (ROOT / "examples" / "host" / "five_integers.py").read_text()
    return {"example": f"```py\n{example}```\n"}  # tests/firmware/test_raw_node.py runs it


def _spans(numbers):
    """Return ascending `numbers` as a string like "0–3, 7"."""
    firsts = [number for number in numbers if number - 1 not in numbers]
    lasts = [number for number in numbers if number + 1 not in numbers]
    spans = zip(firsts, lasts, strict=True)
    return ", ".join(str(a) if a == b else "%d–%d" % (a, b) for a, b in spans) or "none"


# {document: the function that generates its parts}
DOCUMENTS = {
    README: readme_parts,
    WIRE_PROTOCOL: wire_format.parts,
    _DOCS / "reference" / "app-api.md": api.app_parts,
    _DOCS / "reference" / "host-api.md": api.host_parts,
    _DOCS / "reference" / "testing-api.md": api.testing_parts,
    _DOCS / "reference" / "commands.md": commands.parts,
    _DOCS / "reference" / "cluster-toml.md": settings.parts,
    _DOCS / "design" / "internals.md": lambda: internals_tables() | fuzz_tables(),
    FIRST_BOARDS: first_boards_tables,
    SPECIFICATION: specification_parts,
    ANSWERS: answers_tables,
    APP_ENVIRONMENT: lambda: app_environment_parts() | differences_parts(),
    _DOCS / "how-to" / "simulate-hardware.md": hardware_parts,
    _DOCS / "how-to" / "home-assistant.md": home_assistant_parts,
    _DOCS / "how-to" / "raft-core.md": raft_core_parts,
    _DOCS / "README.md": contents_parts,
}


def rewritten(path, text):
    """Return `text`, the document at `path`, with its parts regenerated. Raises ValueError if a
    marker is missing.
    """
    return with_parts(path, text, DOCUMENTS[path]())
