// A dashboard of switches, numbers and strings for a wall-mounted tablet. The selection of tiles and
// their labels are kept in the browser's local storage.

import { make, set } from "./dom.js";

const KINDS = ["switch", "number", "text"];
const ON_OFF = { 1: "0", 0: "1", true: "false", false: "true", on: "off", off: "on" };
const NOTICE_MS = 8000;
// A write appears in its tile within this time.
const WANTED_MS = 2000;

/** `tiles`, `notices` and `choices` are container elements. `sendCommand` sends a command to the backend.
 * `name` is the cluster's name. */
export class Wall {
  constructor(tiles, notices, choices, sendCommand, name) {
    Object.assign(this, { tiles, notices, choices, sendCommand });
    this.storageKey = `wall ${name}`;
    this.chosen = JSON.parse(localStorage.getItem(this.storageKey) ?? "{}"); // key: {kind, name}
    this.shown = new Map();
    this.known = "";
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
    if (names !== this.known && !this.isTyping) {
      this.known = names;
      this.offer(keys);
      this.build(keys);
    }
    for (const [key, value] of keys) this.shown.get(key)?.(value);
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
  offer(keys) {
    const rows = keys.map(([key, value]) => {
      const now = this.chosen[key];
      const box = make("input", { type: "checkbox", checked: Boolean(now) });
      const name = make("input", { value: now?.name ?? "", placeholder: key, ariaLabel: `Name of ${key}` });
      const kind = make("select", { ariaLabel: `Kind of ${key}` }, ...KINDS.map((one) => make("option", {}, one)));
      kind.value = now?.kind ?? usual(value);
      const change = () => {
        if (box.checked) this.chosen[key] = { kind: kind.value, name: name.value };
        else delete this.chosen[key];
        localStorage.setItem(this.storageKey, JSON.stringify(this.chosen));
        this.build(keys);
      };
      name.onchange = kind.onchange = () => {
        box.checked = true;
        change();
      };
      box.onchange = change;
      return make("li", {}, make("label", {}, box, key), name, kind);
    });
    this.choices.replaceChildren(...rows);
  }

  build(keys) {
    this.shown.clear();
    const selected = keys.filter(([key]) => key in this.chosen);
    // Without a selection, show all keys.
    const seen = (selected.length ? selected : keys).map(([key, value]) => {
      const { kind = usual(value), name = "" } = this.chosen[key] ?? {};
      // A second click continues from the first, even if the tile does not show that yet.
      let latest = value;
      let wanted = null;
      let wantedUntil = 0;
      const [tile, show] = TILES[kind](name || key, (next) => {
        wanted = next(performance.now() < wantedUntil ? wanted : latest);
        if (this.sendCommand("set", key, wanted)) wantedUntil = performance.now() + WANTED_MS;
      });
      this.shown.set(key, (now) => {
        if (now === wanted) wantedUntil = 0;
        latest = now;
        show(now);
      });
      show(value);
      return tile;
    });
    this.tiles.replaceChildren(...seen);
  }
}

function usual(value) {
  if (value in ON_OFF) return "switch";
  return /^-?\d+(\.\d+)?$/.test(value) ? "number" : "text";
}

// Each factory returns [tile element, function that displays a value]. It calls `change` with a function
// from the present value to the new one.
const TILES = {
  switch(name, change) {
    const tile = make("button", { className: "tile", role: "switch" }, make("span", {}, name), make("i"));
    tile.onclick = () => change((value) => ON_OFF[value] ?? "0");
    return [tile, (value) => set(tile, { ariaChecked: String(!["0", "false", "off"].includes(value)) })];
  },

  number(name, change) {
    const shown = make("output");
    // Keep the number of decimals: in binary floating point, 1.1 - 1 is 0.10000000000000009.
    const step = (by) => () => change((value) => (Number(value) + by).toFixed(value.split(".")[1]?.length ?? 0));
    const less = make("button", { textContent: "−", ariaLabel: `${name}: less`, onclick: step(-1) });
    const more = make("button", { textContent: "+", ariaLabel: `${name}: more`, onclick: step(1) });
    const tile = make("div", { className: "tile" }, make("span", {}, name), less, shown, more);
    return [tile, (value) => set(shown, { value })];
  },

  text(name, change) {
    const field = make("input", { ariaLabel: name, autocomplete: "off" });
    field.onchange = () => change(() => field.value);
    const tile = make("div", { className: "tile" }, make("span", {}, name), field);
    return [tile, (value) => field.matches(":focus") || set(field, { value })];
  },
};
