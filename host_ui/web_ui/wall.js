// A dashboard of switches, numbers and strings for a wall-mounted tablet. The selection of tiles and
// their labels are kept in the browser's local storage.

import { make, set } from "./dom.js";

const KINDS = ["switch", "number", "text"];
const OPPOSITES = { 1: "0", 0: "1", true: "false", false: "true", on: "off", off: "on" };
const NOTICE_MS = 8000;
// A write appears in its tile within this time.
const PENDING_MS = 2000;

/** `tiles`, `notices` and `choices` are container elements. `sendCommand` sends a command to the backend.
 * `name` is the cluster's name. */
export class Wall {
  constructor(tiles, notices, choices, sendCommand, name) {
    this.tiles = tiles;
    this.notices = notices;
    this.choices = choices;
    this.sendCommand = sendCommand;
    this.storageKey = `wall ${name}`;
    this.chosen = JSON.parse(localStorage.getItem(this.storageKey) ?? "{}"); // key: {kind, name}
    this.updaters = new Map(); // key: the function that shows a new value in the key's tile
    this.builtKeys = ""; // the keys for which the tiles were built, one per line
    // The tiles are not rebuilt while the user types, because the text would be lost.
    this.isTyping = false;
    for (const parent of [tiles, choices]) {
      parent.addEventListener("input", () => (this.isTyping = true));
      for (const type of ["change", "focusout"]) parent.addEventListener(type, () => (this.isTyping = false));
    }
  }

  /** Update the tiles from the `keys` of a view state. */
  show(keys) {
    const names = keys.map(([key]) => key).join("\n");
    if (names !== this.builtKeys && !this.isTyping) {
      this.builtKeys = names;
      this.buildChoices(keys);
      this.buildTiles(keys);
    }
    for (const [key, value] of keys) this.updaters.get(key)?.(value);
  }

  /** Show the result of a write, unless it succeeded. */
  showNotice(kind, text) {
    // After a successful write, the tile already shows the new value.
    if (kind === "good") return;
    const notice = make("p", { className: kind, role: "alert", textContent: text });
    this.notices.append(notice);
    setTimeout(() => notice.remove(), NOTICE_MS);
  }

  /** Build the list in which the user selects and labels tiles. */
  buildChoices(keys) {
    const rows = keys.map(([key, value]) => this.makeChoice(key, value, () => this.buildTiles(keys)));
    this.choices.replaceChildren(...rows);
  }

  /** Create the row in which the user selects and labels the tile of `key`. Each edit calls `onChange()`. */
  makeChoice(key, value, onChange) {
    const saved = this.chosen[key];
    const checkbox = make("input", { type: "checkbox", checked: Boolean(saved) });
    const nameField = make("input", { value: saved?.name ?? "", placeholder: key, ariaLabel: `Name of ${key}` });
    const options = KINDS.map((kind) => make("option", {}, kind));
    const kindMenu = make("select", { ariaLabel: `Kind of ${key}` }, ...options);
    kindMenu.value = saved?.kind ?? defaultKind(value);

    const save = () => {
      if (checkbox.checked) this.chosen[key] = { kind: kindMenu.value, name: nameField.value };
      else delete this.chosen[key];
      localStorage.setItem(this.storageKey, JSON.stringify(this.chosen));
      onChange();
    };
    const selectAndSave = () => {
      checkbox.checked = true;
      save();
    };
    checkbox.onchange = save;
    nameField.onchange = selectAndSave;
    kindMenu.onchange = selectAndSave;
    return make("li", {}, make("label", {}, checkbox, key), nameField, kindMenu);
  }

  /** Build a tile for each selected key or, without a selection, for all keys. */
  buildTiles(keys) {
    this.updaters.clear();
    const selectedKeys = keys.filter(([key]) => key in this.chosen);
    const shownKeys = selectedKeys.length ? selectedKeys : keys;
    this.tiles.replaceChildren(...shownKeys.map(([key, value]) => this.makeTile(key, value)));
  }

  /** Create the tile of `key`, and register its function in `updaters`. */
  makeTile(key, storedValue) {
    let pendingValue = null;
    let pendingUntilMs = 0;

    const change = (nextValueOf) => {
      // While a write is pending, a second click builds on the written value, so two clicks on + add 2.
      const isPending = performance.now() < pendingUntilMs;
      pendingValue = nextValueOf(isPending ? pendingValue : storedValue);
      const wasSent = this.sendCommand("set", key, pendingValue);
      if (wasSent) pendingUntilMs = performance.now() + PENDING_MS;
    };

    const kind = this.chosen[key]?.kind ?? defaultKind(storedValue);
    const label = this.chosen[key]?.name || key;
    const [tile, show] = TILES[kind](label, change);
    show(storedValue);

    this.updaters.set(key, (value) => {
      if (value === pendingValue) pendingUntilMs = 0;
      storedValue = value;
      show(value);
    });
    return tile;
  }
}

/** Add `delta` to the number in `text`, and return the sum with the same number of decimals. */
function addToText(text, delta) {
  // Without rounding, 1.1 - 1 would give 0.10000000000000009.
  const [, decimals = ""] = text.split(".");
  return (Number(text) + delta).toFixed(decimals.length);
}

function defaultKind(value) {
  if (value in OPPOSITES) return "switch";
  return /^-?\d+(\.\d+)?$/.test(value) ? "number" : "text";
}

// Each factory returns [tile element, function that displays a value]. To write, a tile calls `change(f)`,
// where `f` takes the present value and returns the new one.
const TILES = {
  switch(name, change) {
    const tile = make("button", { className: "tile", role: "switch" }, make("span", {}, name), make("i"));
    tile.onclick = () => change((value) => OPPOSITES[value] ?? "0");
    const isOn = (value) => !["0", "false", "off"].includes(value);
    return [tile, (value) => set(tile, { ariaChecked: String(isOn(value)) })];
  },

  number(name, change) {
    const shown = make("output");
    const add = (delta) => change((value) => addToText(value, delta));
    const less = make("button", { textContent: "−", ariaLabel: `${name}: less`, onclick: () => add(-1) });
    const more = make("button", { textContent: "+", ariaLabel: `${name}: more`, onclick: () => add(1) });
    const tile = make("div", { className: "tile" }, make("span", {}, name), less, shown, more);
    return [tile, (value) => set(shown, { value })];
  },

  text(name, change) {
    const field = make("input", { ariaLabel: name, autocomplete: "off" });
    field.onchange = () => change(() => field.value);
    const tile = make("div", { className: "tile" }, make("span", {}, name), field);
    const show = (value) => {
      if (!field.matches(":focus")) set(field, { value });
    };
    return [tile, show];
  },
};
