// The card of a node in the topology view. It renders a host_ui.model.presentation.scene.SceneNode, with the parts that are
// attached to a simulated node: lamps, buttons, sliders and displays.

import { cssColour, make, set } from "./dom.js";

const WIDTH_STEP = 8; // px
const LIGHTS_MAX = 12; // Further LEDs of a strip are not drawn.
const SIGNS = { leads: "♛", gone: "✕" }; // The others show their election timer.
const DISPLAY_WIDTH = 128; // pixels

/** The card of node `id`, whose element is `root`. A click on the card calls `onSelect(id)`. */
export class Card {
  constructor(id, sendCommand, onSelect) {
    this.id = id;
    this.sendCommand = sendCommand;
    this.partViews = new Map(); // pin: {kind, figure, caption, show}

    this.sign = make("i");
    this.name = make("span");
    this.title = make("button", { className: "title" }, this.sign, this.name);
    this.power = make("button", { className: "power", role: "switch" });
    this.lines = make("div", { className: "lines" });
    this.badge = make("div", { className: "badge" });
    this.partRow = make("div", { className: "parts" });
    const head = make("div", { className: "head" }, this.title, this.power);
    this.root = make("div", {}, head, this.lines, this.partRow, this.badge);

    this.power.onclick = () => this.togglePower();
    this.root.onclick = ({ target }) => {
      const isOnControl = target.closest(".power, .parts figure") !== null;
      if (!isOnControl) onSelect(id);
    };
  }

  togglePower() {
    const isOn = this.power.ariaChecked === "true";
    const fault = isOn ? "kill" : "start";
    this.sendCommand("fault", `${fault} ${this.id}`);
  }

  /** Return the card's {width, height} in px, before it is magnified. */
  size() {
    // The width grows in steps, so that the cards do not move with each digit of a sensor's reading.
    const width = WIDTH_STEP * Math.ceil(this.root.offsetWidth / WIDTH_STEP);
    return { width, height: this.root.offsetHeight };
  }

  show(node, isSelected) {
    this.keepSizeWhileGone(node);

    set(this.root, { className: `node ${node.style}` });
    this.root.style.setProperty("--colour", cssColour(node.colour));

    set(this.sign, { textContent: SIGNS[node.style] ?? "" });
    this.sign.style.setProperty("--left", node.timer ?? 0);
    set(this.name, { textContent: node.title });
    set(this.title, { ariaLabel: describeForScreenReader(node), ariaPressed: String(isSelected) });
    set(this.power, {
      hidden: node.is_on === null,
      ariaChecked: String(node.is_on),
      ariaLabel: `Power of ${node.title}`,
    });

    set(this.lines, { textContent: node.lines.join("\n") });
    const [text, colour] = node.badge ?? ["", "dim"];
    set(this.badge, { textContent: text, hidden: !text });
    this.badge.style.color = cssColour(colour);
    this.showParts(node.parts);
  }

  /** Keep the card's size while its node is gone. Without its parts it would shrink, and other cards would move. */
  keepSizeWhileGone(node) {
    const isLosingParts = node.style === "gone" && this.partViews.size > 0;
    const isSimulated = node.is_on !== null;
    if (isLosingParts) {
      const { offsetWidth, offsetHeight } = this.root;
      this.root.style.width = `${offsetWidth}px`;
      this.root.style.height = `${offsetHeight}px`;
    } else if (node.parts.length || !isSimulated) {
      this.root.style.width = "";
      this.root.style.height = "";
    }
  }

  showParts(parts) {
    for (const [pin, view] of this.partViews) {
      const isStillAttached = parts.some((part) => part.pin === pin && part.kind === view.kind);
      if (!isStillAttached) {
        view.figure.remove();
        this.partViews.delete(pin);
      }
    }

    for (const part of parts) {
      if (!this.partViews.has(part.pin)) this.addPart(part);
      const view = this.partViews.get(part.pin);
      set(view.caption, { textContent: `${part.caption} ${part.label}`.trim() });
      view.show(part);
    }
  }

  addPart(part) {
    const setInput = (value) => this.sendCommand("set_input", this.id, part.pin, value);
    const makePart = PART_FACTORIES[part.kind];
    const { element, show } = makePart({ part, nodeId: this.id, setInput });

    const caption = make("figcaption");
    const figure = make("figure", {}, element, caption);
    this.partRow.append(figure);
    this.partViews.set(part.pin, { kind: part.kind, figure, caption, show });
  }
}

/** Return a text like "node 3, leader, lamp on". */
function describeForScreenReader(node) {
  const phrases = [node.title];
  if (node.word) phrases.push(node.word);
  for (const part of node.parts) {
    if (part.kind === "lamp") phrases.push(part.level > 0 ? "lamp on" : "lamp off");
  }
  if (node.app_error) phrases.push("its app failed");
  return phrases.join(", ");
}

// Parts.

// Each factory takes {part, nodeId, setInput}, and calls `setInput(value)` when the user operates the part.
// It returns the part's `element`, and a function `show(part)` that updates the element.
const PART_FACTORIES = {
  lamp: makeLamp,
  lights: makeLedStrip,
  display: makeDisplay,
  button: makeButton,
  slider: makeSlider,
  thermometer: makeSlider,
};

function makeLamp() {
  const element = make("i", { className: "lamp" });
  return { element, show: ({ level }) => setBrightness(element, level) };
}

/** Light `lamp` at `level`, from 0 to 1. */
function setBrightness(lamp, level) {
  lamp.style.setProperty("--level", level);
  lamp.classList.toggle("on", level > 0);
}

function makeLedStrip() {
  const element = make("span", { className: "lights" });

  function show({ colours }) {
    for (const [index, colour] of colours.slice(0, LIGHTS_MAX).entries()) {
      if (index === element.children.length) element.append(make("i", { className: "lamp" }));
      setLedColour(element.children[index], colour);
    }
  }
  return { element, show };
}

/** Show an RGB or RGBW colour, whose channels run from 0 to 255. */
function setLedColour(led, [red, green, blue, white = 0]) {
  const channels = [red + white, green + white, blue + white];
  const brightest = Math.max(...channels);

  // The style sheet takes the colour at full brightness, and dims it separately.
  const scale = brightest > 0 ? 255 / brightest : 0;
  const fullColour = channels.map((channel) => Math.round(channel * scale));
  led.style.setProperty("--light", `rgb(${fullColour.join(" ")})`);

  // The square root imitates the eye, to which a tenth of the power still looks bright.
  const power = Math.min(1, brightest / 255);
  setBrightness(led, Math.sqrt(power));
}

function makeDisplay({ nodeId }) {
  const element = make("canvas", { className: "display", role: "img", ariaLabel: `Display of node ${nodeId}` });
  let shownPixels = null;

  function show({ rows }) {
    const pixels = rows.join();
    if (pixels !== shownPixels) drawPixels(element, rows);
    shownPixels = pixels;
  }
  return { element, show };
}

function drawPixels(canvas, rows) {
  // Setting the size also clears the canvas.
  canvas.width = DISPLAY_WIDTH;
  canvas.height = rows.length;

  const context = canvas.getContext("2d");
  context.fillStyle = "white";
  for (const [y, row] of rows.entries()) {
    for (let x = 0; x < DISPLAY_WIDTH; x++) {
      if (isPixelOn(row, x)) context.fillRect(x, y, 1, 1);
    }
  }
}

/** Each hexadecimal digit of `row` holds four pixels, with the leftmost pixel in the highest bit. */
function isPixelOn(row, x) {
  const digit = parseInt(row[Math.floor(x / 4)], 16);
  const mask = 0b1000 >> (x % 4);
  return (digit & mask) !== 0;
}

function makeButton({ part, nodeId, setInput }) {
  const element = make("button", { className: "push", ariaLabel: `Button of node ${nodeId}, ${pinOrName(part)}` });
  const press = () => setInput(1);
  const release = () => setInput(0);

  element.onpointerdown = ({ pointerId }) => {
    // With the capture, the button gets the release even if the pointer has moved away.
    element.setPointerCapture(pointerId);
    press();
  };
  element.onpointerup = release;
  element.onpointercancel = release;

  element.onkeydown = ({ key, repeat }) => {
    const isPressKey = key === " " || key === "Enter";
    if (isPressKey && !repeat) press();
  };
  element.onkeyup = release;

  // On a touch screen, a long press must not open the context menu.
  element.oncontextmenu = (event) => event.preventDefault();
  return { element, show: ({ value }) => element.classList.toggle("down", value > 0) };
}

function makeSlider({ part, nodeId, setInput }) {
  const [min, max] = part.range;
  const ariaLabel = `${sliderName(part)} of node ${nodeId}, ${pinOrName(part)}`;
  const element = make("input", { type: "range", min, max, step: "any", ariaLabel });
  element.oninput = () => setInput(element.valueAsNumber);

  function show({ value }) {
    const isDragged = element.matches(":active");
    if (!isDragged) set(element, { valueAsNumber: value });
  }
  return { element, show };
}

function sliderName(part) {
  if (isUserDefined(part)) return part.name;
  return part.kind === "slider" ? "Knob" : "Temperature";
}

function pinOrName(part) {
  return isUserDefined(part) ? part.name : `pin ${part.pin}`;
}

/** A control of the user's own simulated hardware has no real pin, so it gets a negative number. */
function isUserDefined(part) {
  return part.pin < 0;
}
