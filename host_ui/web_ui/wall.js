// Switches, numbers and texts for a tablet on the wall. Which are there, and what they are called, this
// browser remembers.

import { make, set } from "./topology.js";

const KINDS = ["switch", "number", "text"];
const ON_OFF = { 1: "0", 0: "1", on: "off", off: "on" };
const SAID_MS = 4000;

/** `tiles`, `choices`: elements; `sendCommand` as a source has it; `name`: of the cluster. */
export class Wall {
  constructor(tiles, choices, sendCommand, name) {
    Object.assign(this, { tiles, choices, sendCommand });
    this.storageKey = `wall ${name}`;
    this.chosen = JSON.parse(localStorage.getItem(this.storageKey) ?? "{}"); // key: {kind, name}
    this.shown = new Map();
    this.known = "";
  }

  /** `keys`: of a view state. */
  show(keys) {
    const names = keys.map(([key]) => key).join("\n");
    if (names !== this.known) {
      this.known = names;
      this.offer(keys);
      this.build(keys);
    }
    for (const [key, value] of keys) this.shown.get(key)?.(value);
  }

  /** What became of the last change. */
  showNotice(kind, text) {
    if (kind === "good") return; // one sees it
    const said = make("p", { className: `said ${kind}`, role: "alert", textContent: text });
    this.tiles.append(said);
    setTimeout(() => said.remove(), SAID_MS);
  }

  /** The list in which a person chooses and names. */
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
    const there = keys.filter(([key]) => key in this.chosen);
    // Until somebody has chosen, all that there is.
    const seen = (there.length ? there : keys).map(([key, value]) => {
      const { kind = usual(value), name = "" } = this.chosen[key] ?? {};
      const [tile, show] = TILES[kind](name || key, (wanted) => this.sendCommand("set", key, wanted));
      this.shown.set(key, show);
      show(value);
      return tile;
    });
    this.tiles.replaceChildren(...seen);
  }
}

function usual(value) {
  if (value in ON_OFF) return "switch";
  return /^-?\d+$/.test(value) ? "number" : "text";
}

// Each makes a tile, and what shows a value there.
const TILES = {
  switch(name, change) {
    const tile = make("button", { className: "tile", role: "switch" }, make("span", {}, name), make("i"));
    let value = "0";
    tile.onclick = () => change(ON_OFF[value] ?? "0");
    const show = (now) => {
      value = now;
      set(tile, { ariaChecked: String(now !== "0" && now !== "off") });
    };
    return [tile, show];
  },

  number(name, change) {
    const shown = make("output");
    const step = (by) => () => change(String(Number(shown.value) + by));
    const less = make("button", { textContent: "−", ariaLabel: `${name}: less`, onclick: step(-1) });
    const more = make("button", { textContent: "+", ariaLabel: `${name}: more`, onclick: step(1) });
    const tile = make("div", { className: "tile" }, make("span", {}, name), less, shown, more);
    return [tile, (value) => set(shown, { value })];
  },

  text(name, change) {
    const field = make("input", { ariaLabel: name, autocomplete: "off" });
    field.onchange = () => change(field.value);
    const tile = make("div", { className: "tile" }, make("span", {}, name), field);
    return [tile, (value) => field.matches(":focus") || set(field, { value })];
  },
};
