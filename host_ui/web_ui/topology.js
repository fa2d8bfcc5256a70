// The topology view, which renders a host_ui.model.scene.Scene as the desktop viewer does. Each node is a card
// that holds all its labels and controls, so that frames have the space between the cards to themselves.

import { $, make, renew, set, shade } from "./dom.js";

const SMALL = 5.4; // px: the radius of a mark among heartbeats at full speed
const LARGE = 9;
const TITLE_EMS = 16; // the width of a group's title, with its margins
const APART = 24; // px: the space between two cards, and the margin of the view
const ZOOM_AT_PX = 560; // In a larger view, the cards are magnified.
const STRETCH = 1.4; // the greatest ratio of a ring's width to its height
const SVG = "http://www.w3.org/2000/svg";
const still = matchMedia("(prefers-reduced-motion: reduce)");

function draw(name, facts, ...inside) {
  const element = document.createElementNS(SVG, name);
  for (const [key, value] of Object.entries(facts)) element.setAttribute(key, value);
  element.append(...inside);
  return element;
}

/** Create the symbol for a host_ui.model.style.Sign. */
function mark([colour, corners, isHollow]) {
  const style = isHollow ? `fill: none; stroke: ${colour}; stroke-width: .45` : `fill: ${colour}`;
  return draw(corners.length ? "polygon" : "circle", { points: corners.join(" "), r: 0.8, class: "mark", style });
}

/** Create a mark of radius `reach` that travels at `angle`, with host_ui.model.style.ARROW and a caption. */
function traveller(sign, arrow, angle, reach, caption = "") {
  const lines = arrow.map((points) => draw("polyline", { points: points.join(" ") }));
  const pointer = draw("g", { class: "arrow", transform: `rotate(${(angle * 180) / Math.PI})` }, ...lines);
  const x = -Math.sin(angle) * 2 * reach;
  const y = Math.cos(angle) * 2 * reach;
  const text = draw("text", { x, y, class: "caption", style: `text-anchor: ${x < 0 ? "end" : "start"}` }, caption);
  return draw("g", { class: "traveller" }, draw("g", { transform: `scale(${reach})` }, pointer, mark(sign)), text);
}

/** Draws into `root`. `sendCommand` sends a command to the backend. A click on a node calls `choose(id)`. */
export class TopologyView {
  constructor(root, sendCommand, choose) {
    Object.assign(this, { root, sendCommand, choose, nodes: new Map(), boxes: new Map(), flying: 0 });
    this.ground = draw("svg", {}); // links, walls and the titles of groups
    this.air = draw("svg", { "aria-hidden": true });
    this.client = make("div", { className: "client", hidden: true }, "client");
    root.append(this.ground, this.air, this.client);
  }

  /** Draw the nodes of `viewState`. `chosen` is the id of the selected node. */
  show(viewState, chosen) {
    const { nodes, groups, marks, signs, arrow, hop_ms, time, lesson } = viewState;
    const symbol = (sign) => draw("svg", { viewBox: "-1.5 -1.5 3 3" }, mark(sign));
    renew($("legend"), signs, () => Object.entries(signs).map(([name, sign]) => make("span", {}, symbol(sign), name)));

    for (const [id, node] of this.nodes) {
      if (nodes.some((seen) => seen.node_id === id)) continue;
      node.root.remove();
      this.nodes.delete(id);
    }
    for (const seen of nodes) this.node(seen.node_id).show(seen, seen.node_id === chosen);
    this.arrange(viewState);

    const alive = nodes.filter((seen) => seen.style !== "gone").map((seen) => seen.node_id);
    const listeners = (id) => alive.filter((other) => groups.every((group) => group.includes(id) === group.includes(other)));
    const paths = (from, to) =>
      (to === null ? listeners(from) : [to]).map((id) => this.path(from, id, to === null)).filter(Boolean);
    const hasDetails = document.body.classList.contains("details");
    const speed = Math.min(1, time.speed);
    for (const [name, from, to, caption, delayMs] of marks) {
      if (!hasDetails && delayMs === null) continue;
      for (const path of paths(from, to)) {
        if (hasDetails) this.fly(traveller(signs[name], arrow, path.angle, SMALL), path, hop_ms / speed, 0);
        else this.fly(traveller(signs[name], arrow, path.angle, LARGE, caption), path, hop_ms / speed, delayMs / speed);
      }
    }

    // In a lesson, the view state gives each frame's position, so nothing is animated here.
    for (const old of this.air.querySelectorAll(lesson ? ".traveller" : ".placed")) old.remove();
    for (const [name, from, to, share] of lesson?.in_flight ?? []) {
      for (const path of paths(from, to)) {
        const element = this.air.appendChild(traveller(signs[name], arrow, path.angle, LARGE));
        element.classList.add("placed");
        element.style.transform = path.at(share);
      }
    }
  }

  node(id) {
    if (!this.nodes.has(id)) {
      this.nodes.set(id, new NodeView(id, this.sendCommand, this.choose));
      // Keep the elements sorted by id, which is the tab order.
      const next = [...this.nodes.keys()].filter((other) => other > id).sort((a, b) => a - b)[0];
      this.root.insertBefore(this.nodes.get(id).root, next ? this.nodes.get(next).root : null);
    }
    return this.nodes.get(id);
  }

  /** Put the cards in their places, as large as they can be without touching. */
  arrange({ nodes, titles, links, client }) {
    const { clientWidth: width, clientHeight: height } = this.root;
    const sizes = nodes.map((seen) => this.node(seen.node_id).size());
    const known = JSON.stringify([width, height, sizes, nodes.map((seen) => seen.place), titles, links, client]);
    if (known === this.known || !width) return;
    this.known = known;

    const [wide, high] = [0, 1].map((axis) => Math.max(1, ...sizes.map((size) => size[axis])));
    const column = width / Math.max(1, titles.length);
    const margin = Math.min(APART, width / 40);
    const top = margin + (titles.length ? 28 : 0);
    const down = height - top - margin;
    const across = Math.min(column - 2 * margin, STRETCH * down);

    let zoom = Math.min(Math.max(1, Math.min(width, height) / ZOOM_AT_PX), across / wide, down / high);
    for (const { place: one } of nodes) {
      for (const { place: other } of nodes.filter(({ place }) => place !== one && place[0] === one[0])) {
        const x = Math.abs(one[1] - other[1]);
        const y = Math.abs(one[2] - other[2]);
        zoom = Math.min(zoom, Math.max((x * across) / (wide * (1 + x) + APART), (y * down) / (high * (1 + y) + APART)));
      }
    }

    this.root.style.setProperty("--zoom", zoom);
    this.boxes = new Map(); // id: [x and y of the centre, width, height]
    const put = (id, element, x, y, size) => {
      this.boxes.set(id, [x, y, size[0] * zoom, size[1] * zoom]);
      element.style.translate = `${x}px ${y}px`;
    };
    nodes.forEach(({ node_id, place: [group, x, y] }, at) => {
      const middle = [(group + 0.5) * column + (x - 0.5) * (across - zoom * wide), top + down / 2 + (y - 0.5) * (down - zoom * high)];
      put(node_id, this.node(node_id).root, ...middle, sizes[at]);
    });

    const middle = [width / 2, top + 0.54 * down];
    const covers = ([x, y, w, h]) => Math.abs(x - middle[0]) < w / 2 + 37 * zoom && Math.abs(y - middle[1]) < h / 2 + 14 * zoom;
    this.clientId = client;
    this.client.hidden = !client || [...this.boxes.values()].some(covers);
    if (!this.client.hidden) put(client, this.client, ...middle, [74, 28]);

    const line = ([x1, y1], [x2, y2], kind = "") => draw("line", { x1, y1, x2, y2, class: kind });
    const style = `font-size: min(1em, ${column / TITLE_EMS}px)`;
    this.ground.replaceChildren(
      ...links.map(([one, other]) => line(this.boxes.get(one), this.boxes.get(other))),
      ...titles.map((title, at) => draw("text", { x: (at + 0.5) * column, y: top - 20, style }, title)),
      ...titles.slice(1).map((_, at) => line([(at + 1) * column, margin], [(at + 1) * column, height - margin], "wall")),
    );
  }

  /** Return a frame's way, or null if there is none: its `angle`, and `at`, which turns a share of the way (0 to 1)
   * into its mark's transform. A broadcast ends before it arrives, because its receivers are unknown. */
  path(from, to, isForAll) {
    const [start, end] = [from, to].map((id) => this.boxes.get(Math.min(id, this.clientId ?? id)));
    if (!start || !end || start === end) return null;
    const dx = end[0] - start[0];
    const dy = end[1] - start[1];
    const inside = ([, , wide, high]) => 0.5 / Math.max(Math.abs(dx) / (wide + 36), Math.abs(dy) / (high + 36), 1);
    // Marks are offset sideways, so that those in opposite directions do not overlap.
    const aside = 6 / Math.hypot(dx, dy);
    const at = (done) => {
      const flown = (still.matches ? 0.5 : done) * (isForAll ? 0.85 : 1);
      const share = inside(start) + flown * (1 - inside(end) - inside(start));
      return `translate(${start[0] + dx * share - dy * aside}px, ${start[1] + dy * share + dx * aside}px)`;
    };
    return { at, angle: Math.atan2(dy, dx) };
  }

  /** Animate `element` along `path`. The times are in ms. */
  fly(element, path, duration, delay) {
    if (this.flying > 150 || document.hidden) return;
    // The mark is invisible until its delay has passed.
    element.style.opacity = 0;
    this.air.append(element);
    this.flying += 1;
    const steps = [{ transform: path.at(0), opacity: 1 }, { opacity: 1, offset: 0.75 }, { transform: path.at(1), opacity: 0 }];
    const flight = element.animate(steps, { duration, delay });
    flight.onfinish = flight.oncancel = () => {
      this.flying -= 1;
      element.remove();
    };
  }
}

class NodeView {
  constructor(id, sendCommand, choose) {
    Object.assign(this, { id, sendCommand, parts: new Map() });
    this.sign = make("i");
    this.name = make("span");
    this.title = make("button", { className: "title" }, this.sign, this.name);
    this.power = make("button", { className: "power", role: "switch" });
    this.power.onclick = () => sendCommand("fault", `${this.power.ariaChecked === "true" ? "kill" : "start"} ${id}`);
    this.lines = make("div", { className: "lines" });
    this.timer = make("progress", { ariaHidden: "true" });
    this.row = make("div", { className: "parts" });
    this.root = make("div", {}, make("div", { className: "head" }, this.title, this.power), this.lines, this.timer, this.row);
    this.root.onclick = ({ target }) => target.closest(".power, .parts figure") || choose(id);
  }

  /** Return the card's [width, height] before it is magnified.
   * The width grows in steps, so that a longer reading moves no node. */
  size() {
    return [8 * Math.ceil(this.root.offsetWidth / 8), this.root.offsetHeight];
  }

  show(seen, isChosen) {
    // A node that is gone has no parts, but its card keeps its size.
    if (seen.style === "gone" && this.parts.size) {
      Object.assign(this.root.style, { width: `${this.root.offsetWidth}px`, height: `${this.root.offsetHeight}px` });
    } else if (seen.parts.length || seen.is_on === null) {
      this.root.style.width = "";
      this.root.style.height = "";
    }

    set(this.root, { className: `node ${seen.style} ${seen.warning && "failed"} ${seen.lines.length ? "" : "small"}` });
    this.root.style.setProperty("--colour", shade(seen.colour));
    set(this.sign, { textContent: seen.sign });
    set(this.name, { textContent: seen.title });
    set(this.lines, { textContent: [...seen.lines, seen.warning].filter(Boolean).join("\n") });
    set(this.timer, { hidden: seen.timer === null, value: seen.timer ?? 0 });
    set(this.power, { hidden: seen.is_on === null, ariaChecked: String(seen.is_on), textContent: seen.is_on ? "on" : "off" });
    set(this.power, { ariaLabel: `Power of ${seen.title}` });

    const lit = seen.parts.filter((part) => part.kind === "lamp").map((part) => (part.level > 0 ? "lamp on" : "lamp off"));
    const words = [seen.title, seen.word, ...lit, seen.warning && "its app failed"];
    set(this.title, { ariaLabel: words.filter(Boolean).join(", "), ariaPressed: String(isChosen) });

    for (const [pin, part] of this.parts) {
      if (seen.parts.some((one) => one.pin === pin && one.kind === part.kind)) continue;
      part.root.remove();
      this.parts.delete(pin);
    }
    for (const part of seen.parts) {
      if (!this.parts.has(part.pin)) {
        const fresh = PARTS[part.kind](part, (value) => this.sendCommand("set_input", this.id, part.pin, value), this.id);
        const caption = make("figcaption");
        const root = make("figure", {}, fresh.root, caption);
        this.parts.set(part.pin, { ...fresh, kind: part.kind, root, caption });
        this.row.append(root);
      }
      const { caption, show } = this.parts.get(part.pin);
      set(caption, { textContent: `${part.caption} ${part.label}`.trim() });
      show(part);
    }
  }
}

// The controls of the user's own hardware have a name, and no real pin.
const where = (part) => (part.pin < 0 ? part.name : `pin ${part.pin}`);

// The peripherals. Each factory returns its `root` element, and `show(part)` to update it.
const PARTS = {
  lamp() {
    const light = make("i", { className: "lamp" });
    return {
      root: light,
      show(part) {
        light.style.setProperty("--level", part.level);
        light.classList.toggle("on", part.level > 0);
      },
    };
  },

  lights() {
    const root = make("span", { className: "lights" });
    return {
      root,
      show({ colours }) {
        while (root.children.length < Math.min(colours.length, 12)) root.append(make("i", { className: "lamp" }));
        colours.slice(0, 12).forEach(([red, green, blue, white = 0], at) => {
          const brightest = Math.max(red, green, blue) + white;
          const pure = [red, green, blue].map((one) => (255 * (one + white)) / (brightest || 1));
          const light = root.children[at];
          light.style.setProperty("--light", `rgb(${pure.map(Math.round).join(" ")})`);
          light.style.setProperty("--level", Math.min(1, brightest / 255) ** 0.5);
          light.classList.toggle("on", brightest > 0);
        });
      },
    };
  },

  display(part, setInput, id) {
    const root = make("canvas", { className: "display", role: "img", ariaLabel: `Display of node ${id}` });
    let shown;
    return {
      root,
      show({ rows }) {
        if (shown === rows.join()) return;
        shown = rows.join();
        // Setting the size also clears the canvas.
        Object.assign(root, { width: 128, height: rows.length });
        const pen = Object.assign(root.getContext("2d"), { fillStyle: "white" });
        rows.forEach((row, y) => {
          for (let x = 0; x < 128; x++) if (parseInt(row[x >> 2], 16) & (8 >> x % 4)) pen.fillRect(x, y, 1, 1);
        });
      },
    };
  },

  button(part, setInput, id) {
    const root = make("button", { className: "push", ariaLabel: `Button of node ${id}, ${where(part)}` });
    const press = (event) => {
      if (event.repeat || (event.key && event.key !== " " && event.key !== "Enter")) return;
      if (event.pointerId !== undefined) root.setPointerCapture(event.pointerId);
      setInput(1);
    };
    const release = () => setInput(0);
    Object.assign(root, { onpointerdown: press, onpointerup: release, onpointercancel: release });
    Object.assign(root, { onkeydown: press, onkeyup: release, oncontextmenu: () => false });
    return { root, show: ({ value }) => root.classList.toggle("down", value > 0) };
  },

  slider(part, setInput, id) {
    const [min, max] = part.range;
    const sensor = part.kind === "slider" ? "Knob" : "Temperature";
    const what = part.pin < 0 ? part.name : sensor;
    const ariaLabel = `${what} of node ${id}, ${where(part)}`;
    const slider = make("input", { type: "range", min, max, step: "any", ariaLabel });
    slider.oninput = () => setInput(slider.valueAsNumber);
    return { root: slider, show: ({ value }) => slider.matches(":active") || set(slider, { valueAsNumber: value }) };
  },
};
PARTS.thermometer = PARTS.slider;
