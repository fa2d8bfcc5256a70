// The web installer: the user selects a cluster and a port, and Python does the rest (browser.py).

import { begin } from "../try/python.js";
import { $, make, set } from "../try/dom.js";
import { compile } from "../try/compile.js";

const ESPRESSIF = 0x303a; // vendor id of chips with native USB, whose port disconnects during a reset
const BACK_MS = 4000;
const UP = "The board is up. From now on, it only needs power. You can plug in the next board.";
const facts = fetch("source.json").then((response) => response.json());
let python, installer;
let gateway = {}; // the cluster file's [gateway] table
let now = ""; // the current cluster file, once it lists a board
let kept = ""; // the cluster file as the user last saved or opened it

// The port.

let device = null; // the selected SerialPort
let isAway = false;
let isBack = () => {}; // resolves a pending wait for the port to reconnect

/** Ask the user for a port. Browsers allow this only during a user gesture. */
async function choose() {
  device = await navigator.serial.requestPort();
  isAway = false;
}

/** Return the selected port, waiting for it to reconnect if necessary. */
async function port() {
  if (isAway && device) {
    const asking = setTimeout(() => ($("again").hidden = false), BACK_MS);
    await new Promise((done) => {
      isBack = done;
      $("choose").onclick = () => choose().then(done, () => {});
      $("stop").onclick = () => done((device = null));
    });
    clearTimeout(asking);
    $("again").hidden = true;
  }
  if (!device) throw new Error("The board is disconnected: plug it in, and install again.");
  return device;
}

navigator.serial?.addEventListener("disconnect", ({ target }) => {
  if (target !== device) return;
  isAway = true;
  if (target.getInfo().usbVendorId !== ESPRESSIF) device = null; // the cable was unplugged
});
navigator.serial?.addEventListener("connect", ({ target }) => {
  if (!isAway || !device) return;
  [device, isAway] = [target, false];
  isBack();
});

// The `page` module, which Python imports.

const page = {
  port,
  usb: () => [device?.getInfo().usbVendorId, device?.getInfo().usbProductId],
  info: (text) => $("log").append(make("li", { textContent: text })),
  progress: (value, max) => set($("written"), { max, value }),
  confirm: async (question) => confirm(question),
  load: async (name) => {
    const response = await fetch(name).catch(() => null);
    return response?.ok ? new Uint8Array(await response.arrayBuffer()) : null;
  },
  compile,
  timezone: Intl.DateTimeFormat().resolvedOptions().timeZone,
};

async function start() {
  set($("loaded"), { hidden: false, max: (await facts).bytes });
  const onProgress = (loaded) => set($("loaded"), { value: loaded });
  python = await begin(["../try/raftnow.zip", "install.zip"], onProgress);
  python.registerJsModule("page", page);
  installer = python.runPython(`
import raftnow.tools.install.webserial
from raftnow.tools.install.browser import Installer
Installer()
`);
}

// The cluster.

/** Call the Installer method `name` and show its result. Resolves to whether it succeeded. */
async function ask(name, ...args) {
  $("create").disabled = $("go").disabled = true;
  let result;
  try {
    if (!installer) await start();
    result = JSON.parse(await installer[name].callPromising(...args));
  } catch (error) {
    console.error(error);
    const reason = error.message.trim().split("\n").pop();
    result = { error: `Internal error. Please report it: ${reason}` };
    if (!installer) result.error = `The installer cannot load its files (${reason}). Check your connection and try again.`;
  }
  $("create").disabled = $("go").disabled = false;
  show(result);
  return !result.error;
}

function show({ error, name, boards, file, saved, ...more }) {
  $("loaded").hidden = true;
  set($("error"), { textContent: error, hidden: !error });
  ($("work").hidden ? $("choice") : $("result")).after($("error"));
  if (!name) return;
  $("choice").hidden = true;
  gateway = more.gateway;
  if ($("extras").hidden) {
    $("with-gateway").checked = Object.keys(gateway).length > 0;
    for (const input of $("gateway").elements) input.value = gateway[input.name] ?? "";
    showExtras();
  }
  $("now").hidden = $("extras").hidden = $("work").hidden = false;
  $("title").textContent = name;
  $("boards").replaceChildren(...boards.map(member));
  offer($("save"), new Blob([file]));
  now = boards.length ? file : kept;
  $("save").classList.toggle("main", now !== kept);
  $("saved").hidden = !saved;
  if (saved) offer($("saved").querySelector("a"), new Blob([python.FS.readFile(saved)]));
}

function member({ id, role, chip, is_ready, name, vote }) {
  const what = role === "node" ? (name || `Node ${id}`) + (vote ? "" : " (no vote)") : "Collector";
  return make("li", { title: chip, className: is_ready ? "good" : "warn" }, `${what} ${is_ready ? "✓" : "is not ready"}`);
}

function offer(link, blob) {
  URL.revokeObjectURL(link.href);
  link.href = URL.createObjectURL(blob);
}

// A random suffix avoids a clash with a neighbour's cluster.
$("name").value = `home-${crypto.getRandomValues(new Uint16Array(1))[0].toString(16)}`;
$("new").onsubmit = () => {
  ask("begin", $("name").value);
  return false;
};
$("old").onchange = async () => {
  kept = await $("old").files[0].text();
  $("old").value = ""; // so that the same file can be chosen again
  ask("open", kept);
};

$("save").onclick = () => {
  kept = now;
  $("save").classList.remove("main");
};
window.onbeforeunload = (event) => (now !== kept || $("go").disabled) && event.preventDefault();

// Options.

function showExtras() {
  $("source").hidden = !$("with-app").checked;
  $("gateway").hidden = !$("with-gateway").checked;
}

$("with-app").onchange = $("with-gateway").onchange = showExtras;
$("source").value = localStorage.getItem("app") ?? ""; // saved by the in-browser demo
$("with-app").checked = location.hash === "#with-app";
$("gateway").onsubmit = () => false;

// Flashing a board.

$("role").onchange = () => ($("own").hidden = $("role").value !== "node");

$("go").onclick = async () => {
  set($("result"), { textContent: "", className: "" });
  set($("error"), { textContent: "", hidden: true });
  $("log").replaceChildren();
  $("go").disabled = true;
  try {
    await choose();
  } catch {
    $("go").disabled = false;
    $("help").open = true;
    return set($("result"), { textContent: "No port was chosen." });
  }
  $("written").hidden = false;
  const typed = { ...gateway, ...Object.fromEntries(new FormData($("gateway"))) };
  const filled = Object.entries(typed).filter(([, value]) => $("with-gateway").checked && value !== "");
  const gatewayJson = JSON.stringify(Object.fromEntries(filled));
  const source = $("with-app").checked ? $("source").value : "";
  const isUp = await ask("install", $("role").value, gatewayJson, source, $("node-name").value, $("sleeps").checked);
  if (isUp) [$("node-name").value, $("sleeps").checked] = ["", false]; // for the next board
  $("written").hidden = true;
  $("written").removeAttribute("value"); // indeterminate until the next progress report
  if (isUp) set($("result"), { textContent: UP, className: "good" });
};

const isAble = "serial" in navigator && "Suspending" in WebAssembly;
$("cannot").hidden = isAble;
$("choice").inert = !isAble;
$("size").textContent = `This loads ${((await facts).bytes / 1e6).toFixed(1)} MB.`;
