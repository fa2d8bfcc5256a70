// The entry point: renders the view states from a source, and sends user commands back to it.

import { compile } from "./compile.js";
import { packed, unpacked } from "./links.js";
import { TopologyView, make, set } from "./topology.js";
import { Cluster, Demo } from "./source.js";
import { Wall } from "./wall.js";

const EVENTS_MAX = 200;
const LINES_MAX = 200;
const $ = (id) => document.getElementById(id);
let source, ring, wall;
let chosen = null; // id of the selected node
let viewState = null; // the latest view state
let isHeld = false; // whether the user is dragging the time slider

const sendCommand = (...words) => source.sendCommand(...words);

// Startup.

const facts = await (await fetch("source.json")).json();
const asked = new URLSearchParams(location.hash.slice(1)); // parameters in the URL fragment
if (facts.bytes) {
  $("size").textContent = `This loads ${(facts.bytes / 1e6).toFixed(1)} MB.`;
  if (asked.has("app")) $("link-notice").textContent = "This link contains an app. You can read it before it runs.";
  if (asked.has("lesson")) $("link-notice").textContent = "This link opens a lesson.";
  $("link-notice").hidden = !$("link-notice").textContent;
  $("begin").onclick = () => begin(Demo);
  $("start").hidden = false;
  $("begin").focus();
} else begin(Cluster);

function begin(kind) {
  $("begin").disabled = true;
  set($("loaded"), { hidden: !facts.bytes, max: facts.bytes ?? 1 });
  source = new kind({
    about,
    viewState: show,
    loaded: (bytes) => set($("loaded"), { value: bytes }),
    gone: (why) => {
      $("loaded").hidden = true;
      if (viewState) showError(why);
      else set($("size"), { textContent: why });
      document.body.classList.add("gone");
    },
  });
}

async function about(info) {
  $("start").hidden = true;
  $("cluster").hidden = false;
  document.title = info.name ? `${info.name} · raftnow` : "raftnow";
  $("tabs").hidden = !info.examples;
  ring ??= new TopologyView($("ring"), sendCommand, choose);
  wall ??= new Wall($("tiles"), $("choices"), sendCommand, info.name);
  if (info.examples && !$("example").length) await teach(info);
  showRoute();
}

// View states.

function show(now) {
  viewState = now;
  document.body.classList.remove("gone");
  set($("title"), { textContent: now.title });
  showError(now.error);
  document.body.classList.toggle("past", !now.time.live && !now.lesson);
  if (location.hash === "#wall") wall.show(now.keys);
  else ring.show(now, chosen);
  showChosen(now);
  showTime(now.time);
  showLesson(now.lesson);
  showKeys(now.keys);
  showLocks(now.locks);
  if (now.is_new) $("events").replaceChildren();
  log($("events"), now.events.map(([ms, kind, text]) => event(ms, kind, text)), EVENTS_MAX);
  for (const [kind, text] of now.notices) {
    set($("result"), { textContent: text, className: kind });
    wall.showNotice(kind, text);
  }
  log($("printed"), (now.printed ?? []).map((line) => `${line}\n`), LINES_MAX);
}

function showError(why) {
  set($("error"), { textContent: why, hidden: !why });
}

function event(ms, kind, text) {
  const at = make("button", { textContent: `${(ms / 1000).toFixed(1)} s`, title: "Show this moment" });
  at.onclick = () => sendCommand("go", ms);
  return make("li", { className: kind }, at, " ", text);
}

/** Append `lines` to `list`, keeping at most `most`. Follow the end unless the user has scrolled up. */
function log(list, lines, most) {
  if (!lines.length) return;
  const isAtEnd = list.scrollHeight - list.scrollTop - list.clientHeight < 40;
  list.append(...lines);
  while (list.childNodes.length > most) list.firstChild.remove();
  if (isAtEnd) list.scrollTop = list.scrollHeight;
}

/** Rebuild the children of `element` if `about` has changed, and preserve the focus. */
function renew(element, about, build) {
  const known = JSON.stringify(about);
  if (element.known === known) return;
  element.known = known;
  const focused = [...element.querySelectorAll("button")].indexOf(document.activeElement);
  element.replaceChildren(...build());
  element.querySelectorAll("button")[focused]?.focus();
}

function choose(node) {
  chosen = chosen === node ? null : node;
  $("knobs").replaceChildren(...(chosen === null ? [] : [ring.nodes.get(chosen).knobs]));
  showChosen(viewState);
}

function showChosen({ nodes, groups, time }) {
  const seen = nodes.find((node) => node.node_id === chosen);
  const facts = [seen?.node_id, seen?.offers, seen?.word, seen?.term, seen?.app_error, groups.length, time.live];
  renew($("chosen"), facts, () => {
    const heal = make("button", { textContent: "End all faults", onclick: () => sendCommand("fault", "heal") });
    const healing = groups.length && time.live ? [heal] : [];
    const hint = nodes.some((node) => node.offers.length) ? "Select a node: kill it, split it off…" : "";
    if (!seen) return [make("span", { textContent: hint }), ...healing];
    const what = [seen.name || `Node ${seen.node_id}`, seen.word, seen.term !== null && `term ${seen.term}`, seen.app_error];
    const buttons = seen.offers.map(([textContent, words]) =>
      make("button", { textContent, onclick: () => sendCommand("fault", words) }),
    );
    return [make("span", { textContent: what.filter(Boolean).join(" · ") }), ...buttons, ...healing];
  });
}

// Time.

function showTime(time) {
  set($("toggle"), { textContent: time.playing ? "Pause" : "Play" });
  set($("live"), { disabled: time.live });
  set($("speed"), { textContent: time.speed_text });
  if (!isHeld) {
    set($("moment"), { max: Math.round(time.last_ms) });
    $("moment").valueAsNumber = time.at_ms;
  }
  set($("moment"), { ariaValueText: time.live ? "now" : `${((time.last_ms - time.at_ms) / 1000).toFixed(1)} s ago` });
}

$("toggle").onclick = () => sendCommand("toggle");
$("live").onclick = () => sendCommand("live");
$("slower").onclick = () => sendCommand("speed", -1);
$("faster").onclick = () => sendCommand("speed", 1);
$("moment").onpointerdown = () => (isHeld = true);
$("moment").onpointerup = $("moment").onpointercancel = () => (isHeld = false);
$("moment").oninput = () => sendCommand("go", $("moment").valueAsNumber);

// Values.

function showKeys(keys) {
  renew($("keys"), keys, () =>
    keys.map(([key, value, others, owner]) => {
      const change = make("button", { ariaLabel: `${key}: ${value}. Change it` });
      change.append(make("span", { textContent: key }), make("b", { textContent: value }));
      if (owner) change.firstChild.append(make("i", { textContent: ` ephemeral, owner: ${owner}` }));
      if (others.length) change.append(make("small", { textContent: `not yet on ${others.join(", ")}` }));
      change.onclick = () => {
        $("key").value = key;
        $("value").value = value;
        $("value").select();
      };
      return make("li", {}, change);
    }),
  );
}

function showLocks(locks) {
  renew($("locks"), locks, () =>
    locks.map(([name, holder]) => make("li", { textContent: `${holder} holds the lock ${name}` })),
  );
}

$("change").onsubmit = (event) => {
  event.preventDefault();
  sendCommand("set", $("key").value, $("value").value);
};

// Apps and lessons exist only in the in-browser demo. A real cluster accepts no app from the web UI.

async function teach({ examples, lessons }) {
  const text = $("source");
  $("example").append(...Object.keys(examples).map((name) => make("option", { textContent: name })));
  $("example").onchange = () => {
    text.value = examples[$("example").value];
    keep();
  };
  const keep = () => {
    $("untrusted-app").hidden = true;
    localStorage.setItem("app", text.value);
  };
  text.oninput = keep;
  text.onkeydown = indent;
  text.value = localStorage.getItem("app") ?? Object.values(examples)[0];
  $("run").onclick = async () => {
    keep();
    $("printed").replaceChildren();
    // The simulated nodes run CPython, which accepts more than a board does.
    const app = text.value;
    const [mpy, output] = await compile("app.py", app, ["-O0", "-s", "app.py"]);
    if (mpy) sendCommand("run", app);
    else {
      const line = output.match(/, line \d+/)?.[0] ?? "";
      $("printed").textContent = `app.py${line}: ${output.trim().split("\n").pop()}`;
    }
  };
  $("share").onclick = async () => {
    const link = new URL(`#app=${await packed(text.value)}`, location);
    await navigator.clipboard.writeText(link);
    $("share").textContent = "Copied";
    setTimeout(() => ($("share").textContent = "Copy a link to it"), 2000);
  };
  $("lesson-list").append(
    ...Object.entries(lessons).map(([name, textContent]) =>
      make("li", {}, make("button", { textContent, onclick: () => sendCommand("lesson", name) })),
    ),
  );
  if (asked.has("app")) {
    text.value = await unpacked(asked.get("app"));
    $("untrusted-app").hidden = false;
    choosePanel("app");
  } else if (asked.has("lesson")) sendCommand("lesson", asked.get("lesson"));
}

/** Auto-indent on Enter, because typing spaces is tedious on a phone. */
function indent(event) {
  if (event.key !== "Enter") return;
  const text = event.target;
  const line = text.value.slice(0, text.selectionStart).split("\n").pop();
  const more = /:\s*$/.test(line) ? "    " : "";
  event.preventDefault();
  document.execCommand("insertText", false, `\n${line.match(/^ */)[0]}${more}`); // can be undone
}

function showLesson(lesson) {
  $("lesson").hidden = !lesson;
  const isNew = lesson && $("lesson-title").textContent !== lesson.title;
  set($("lesson-title"), { textContent: lesson?.title ?? "" });
  if (!lesson) return;
  set($("lesson-text"), { textContent: lesson.answer + lesson.text });
  $("yes").hidden = $("no").hidden = !lesson.asks;
  $("following").hidden = lesson.asks || !lesson.following;
  $("following").onclick = () => sendCommand("lesson", lesson.following);
  if (isNew) $("yes").focus(); // on a phone, this scrolls the lesson into view
}

$("yes").onclick = () => sendCommand("guess", "Yes");
$("no").onclick = () => sendCommand("guess", "No");
$("leave").onclick = () => sendCommand("live");

// Tabs and routing.

const tabs = [...document.querySelectorAll("[role=tab]")];

function choosePanel(name) {
  for (const tab of tabs) {
    const isIt = tab.getAttribute("aria-controls") === name;
    tab.ariaSelected = String(isIt);
    tab.tabIndex = isIt ? 0 : -1;
    $(tab.getAttribute("aria-controls")).hidden = !isIt;
  }
}

for (const tab of tabs) {
  tab.onclick = () => choosePanel(tab.getAttribute("aria-controls"));
  tab.onkeydown = ({ key }) => {
    const step = { ArrowRight: 1, ArrowLeft: -1 }[key];
    const seen = tabs.filter((one) => !one.hidden);
    const next = step && seen.at((seen.indexOf(tab) + step) % seen.length);
    next?.click();
    next?.focus();
  };
}
choosePanel("values");

function showRoute() {
  const isWall = location.hash === "#wall";
  document.body.classList.toggle("wall", isWall);
  $("wall").hidden = !isWall;
  $("topology").hidden = $("side").hidden = isWall;
}
window.onhashchange = showRoute;
