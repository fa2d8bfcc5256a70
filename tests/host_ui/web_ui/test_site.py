"""The in-browser demo, as published on the site."""

import json

import pytest

from tests.rigs.docs import demo_page
from tests.rigs.docs.browsing import serve_folder, wait_for_leader
from tests.support.harness.waiting import REAL_WAIT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs("website")]

MB_MAX = 8
READ_CLIPBOARD = "navigator.clipboard.readText()"
EDITOR = ".cm-content"
# Releases the button right after pressing it, because a held button would switch the lamps
# repeatedly.
PRESS = """button => {
  button.dispatchEvent(new KeyboardEvent("keydown", { key: "Enter" }));
  button.dispatchEvent(new KeyboardEvent("keyup", { key: "Enter" }));
}"""
LAMPS_ARE_ON_WHILE_THE_ENTRY_FLIES = """() =>
  /#[0-9]+ lamp = false/.test(document.querySelector(".marks").textContent) &&
  document.querySelectorAll("[aria-label*='lamp on']").length === 5"""
# Keeps the page's worker, and the newest view state that the worker has sent.
NOTE_THE_WORKER = """
self.Worker = class extends Worker {
  constructor(...options) {
    super(...options);
    self.worker = this;
    this.addEventListener("message", ({ data }) => (self.viewState = data.viewState ?? ""));
  }
};"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("site") / "try"
    demo_page.make(folder)
    return folder


@pytest.fixture(scope="module")
def address(folder):
    with serve_folder(folder) as address:
        yield address


def choose(page, example):
    page.click("#to-examples")
    page.get_by_role("button", name=example).click()


def open_editor(page, address):
    page.goto(address)
    wait_for_leader(page)
    page.click("#edit")


def write_and_run(page, source):
    page.fill(EDITOR, source)
    page.click("#run")


def test_lamps_stay_on_when_the_leader_dies(page, address, folder):
    requested_urls = []
    page.on("request", lambda request: requested_urls.append(request.url))
    page.goto(address)
    size = json.loads((folder / "size.json").read_text())["bytes"]
    first = wait_for_leader(page)
    assert size < MB_MAX * 1e6
    assert f"{size / 1e6:.1f} MB" in page.text_content("#size")

    # `nth(4)` waits for the fifth match, that is, for all five nodes.
    lit = page.get_by_role("button", name="lamp on")
    lit.nth(4).wait_for()
    page.locator("#log-table .committed", has_text="lamp = true").nth(4).wait_for()
    page.get_by_text("then switch a node off").wait_for()
    assert page.locator("figcaption:not(:empty)").count() == 2 * 5, "a lamp and a button per node"

    # Switch the leader off. The lamps of the other four nodes stay on.
    page.get_by_role("switch", name=f"Power of node {first}").click()
    wait_for_leader(page, other_than=first)
    assert lit.count() == 4

    page.get_by_role("switch", name=f"Power of node {first}").click()
    lit.nth(4).wait_for()
    # With all five nodes back, the button of one node switches every lamp off.
    page.get_by_role("button", name="Button of node 3, pin 0").evaluate(PRESS)
    page.wait_for_function(LAMPS_ARE_ON_WHILE_THE_ENTRY_FLIES)
    page.get_by_role("button", name="lamp off").nth(4).wait_for()

    # The other examples run too, and the lamps disappear when an example has none.
    choose(page, "Pump")
    page.get_by_role("rowheader", name="lock pump").wait_for()

    choose(page, "Five integers")
    page.get_by_role("button", name="4: 0. Change it").wait_for()
    page.locator(".lamp").first.wait_for(state="detached")

    # The page has loaded nothing from any other site.
    own_prefixes = address, "blob:" + address
    foreign_urls = [url for url in requested_urls if not url.startswith(own_prefixes)]
    assert foreign_urls == []


def test_nothing_is_cut_off_on_a_small_laptop(page, address):
    """The viewport is a screen of 1366 x 768, minus the browser's toolbars and the task bar."""
    page.set_viewport_size({"width": 1366, "height": 600})
    page.goto(address)
    page.locator("#log-table tr:has(.committed)").nth(4).wait_for()
    page.get_by_role("button", name="lamp: true").wait_for()

    for part in ("html", "#log-scroll", "#store"):
        assert page.locator(part).evaluate("one => one.scrollHeight <= one.clientHeight"), part


def test_list_stays_scrolled_to_its_end_unless_the_user_scrolls_up(page, address):
    """Add a line, shrink the list, and scroll up. Each time, measure how far away the end is."""
    page.goto(address)
    # Wait for the demo to load, because an unfinished download would count as a leaked socket.
    wait_for_leader(page)
    distances = page.evaluate("""async () => {
      const { append, make } = await import("./dom.js");
      const list = document.body.appendChild(make("div"));
      const high = (px) => ({ style: `height: ${px}px; overflow: auto` });
      const distanceAfter = (change, newLines) => {
        Object.assign(list, change);
        append(list, newLines, 9);
        return list.scrollHeight - list.scrollTop - list.clientHeight;
      };
      return [
        distanceAfter(high(200), [make("div", high(300))]),
        distanceAfter(high(50), []),
        distanceAfter({ scrollTop: 0 }, [make("div", high(300))]),
      ];
    }""")

    # The two lines are 600 px high in total, and the list shows 50 px. So the top is 550 px from
    # the end.
    assert distances == [0, 0, 550]


def test_app_from_a_link_runs_only_after_a_click(page, address):
    # Write an app, and copy the link that shares it.
    open_editor(page, address)
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    page.fill(EDITOR, "async def main(cluster):\n    print('täglich', cluster.node.id)\n")
    page.click("#share")
    wait_until(lambda: page.evaluate(READ_CLIPBOARD).startswith(address), REAL_WAIT_S)

    # Open that link. The editor shows the app, with a warning.
    link = page.evaluate(READ_CLIPBOARD)
    page.goto("about:blank")
    page.goto(link)
    wait_for_leader(page)
    assert "täglich" in page.inner_text(EDITOR)
    assert page.is_visible("#untrusted-app")
    assert page.text_content(".edited") == "Lamps", "the user's own text is still there"
    # The first example runs instead of the link's app.
    page.get_by_role("button", name="lamp on").nth(4).wait_for()
    assert page.text_content("#printed") == ""

    page.click("#run")
    page.get_by_text("täglich 3").wait_for()
    assert not page.is_visible("#untrusted-app")


def test_lesson_waits_for_a_guess_and_history_can_be_replayed(page, address):
    page.goto(address + "#lesson=one_write")
    for number, button in enumerate(["continue", "continue", "no", "continue", "continue"], 1):
        page.get_by_text(f"step {number} of 6").wait_for()
        # Only the step after the guess shows a verdict.
        verdicts = 1 if number == 4 else 0
        assert page.get_by_text("✓ Right.").count() == verdicts
        page.click("#" + button)
    # The last step shows the write in the store and the log of all five nodes.
    page.get_by_role("button", name="Next lesson").wait_for()
    row_of_key_1 = page.locator("#keys tr").nth(2)
    assert row_of_key_1.inner_text().split() == ["[1]", *["34"] * 5]
    assert page.locator("#log-table .committed", has_text="[1] = 34").count() == 5

    page.get_by_role("button", name="Back", exact=True).click()
    page.get_by_text("step 5 of 6").wait_for()
    page.locator(".mark", has_text="#4 is committed").wait_for()

    # Leave the lesson, and switch the leader off.
    page.click("#leave")
    page.wait_for_selector("#lesson", state="hidden")
    first = wait_for_leader(page)
    page.get_by_role("switch", name=f"Power of node {first}").click()
    second = wait_for_leader(page, other_than=first)

    # Rewind to the first write.
    event = page.locator("#events li", has_text='Set "lamp" to true')
    event.get_by_role("button").click()
    assert wait_for_leader(page, other_than=second) == first
    assert page.is_enabled("#live")

    page.click("#live")
    wait_for_leader(page, other_than=first)


def test_nodes_restart_when_an_app_blocks_the_worker(page, address):
    open_editor(page, address)
    # An app that blocks within a single line.
    write_and_run(page, "async def main(cluster):\n    sum(range(10**15))\n")
    page.get_by_text("The nodes are restarting").wait_for()

    page.wait_for_selector("body:not(.gone)")
    wait_for_leader(page)
    assert "10**15" in page.inner_text(EDITOR)
    assert page.inner_text("#app-status")


def test_failing_line_is_marked_and_edits_are_never_lost(page, address):
    open_editor(page, address)
    # An app that compiles on CPython, but not on MicroPython.
    write_and_run(page, "async def main(c):\n    print('ran', [await c.get(k) for k in 'ab'])\n")
    page.locator(".failing", has_text="c.get(k)").wait_for()
    assert page.text_content("#printed").startswith("app.py, line 2: SyntaxError")

    write_and_run(page, "async def main(c):\n    print('ran')\n    1 / 0\n")
    page.locator(".failing", has_text="1 / 0").wait_for()
    assert "all nodes: ran" in page.text_content("#printed")
    page.get_by_text("The app has failed on all nodes").wait_for()

    choose(page, "Pump")
    page.get_by_text("The holder of a lock runs the pump. Switch").wait_for()
    assert "1 / 0" not in page.inner_text(EDITOR)

    # Restoring the original example can be undone.
    choose(page, "Lamps (edited)")
    page.click("#restore")
    assert "Pin" in page.inner_text(EDITOR)

    page.keyboard.press("ControlOrMeta+z")
    assert "1 / 0" in page.inner_text(EDITOR)


@pytest.mark.parametrize("device", ["mouse", "keyboard"])
def test_click_survives_a_change_between_press_and_release(page, address, device):
    page.add_init_script(NOTE_THE_WORKER)
    page.goto(address)
    row = page.get_by_role("button", name="lamp: true")
    row.hover()
    row.focus()

    # Press, let a new key arrive, and only then release.
    if device == "mouse":
        page.mouse.down()
    else:
        page.keyboard.down(" ")
    page.evaluate("worker.postMessage(['set', 'another', '1'])")
    page.wait_for_function("self.viewState.includes('another')")
    if device == "mouse":
        page.mouse.up()
    else:
        page.keyboard.up(" ")

    assert page.input_value("#key") == "lamp"
    page.get_by_role("button", name="another: 1").wait_for()


def test_form_writes_and_says_why_it_rejects_a_value(page, address):
    page.goto(address)
    wait_for_leader(page)
    choose(page, "Five integers")

    page.get_by_role("button", name="2: 0. Change it").click()
    page.fill("#value", "34")
    page.keyboard.press("Enter")
    page.get_by_role("button", name="2: 34. Change it").wait_for()

    page.fill("#value", "many")
    page.keyboard.press("Enter")
    assert "a number" in page.inner_text("#result .bad")


def test_a_frozen_tab_is_not_mistaken_for_a_blocking_app(page, address):
    """After a freeze, an overdue timer fires before the worker's next message."""
    page.clock.install()
    page.goto(address)
    wait_for_leader(page)
    # Record whether the page ends its worker, as it would for a blocking app.
    page.evaluate("() => { Worker.prototype.terminate = () => (self.terminated = true); }")
    page.clock.fast_forward("01:00:00")

    assert not page.evaluate("self.terminated")
