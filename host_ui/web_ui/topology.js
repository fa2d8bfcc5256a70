// The topology view, which renders a host_ui.model.scene.Scene as the desktop viewer does. Each node is a card
// (card.js) that holds all its labels and controls, so that the space between the cards is free for marks.
// A mark is the symbol of a radio frame, and travels from the sender's card to the receiver's.
//
// All lengths are in px. A "box" is a rectangle {x, y, width, height} whose x and y are its centre.

import { Card } from "./card.js";
import { $, make, rebuildIfChanged } from "./dom.js";

const CARD_GAP = 24; // the space between two cards, and the largest margin of the view
const ZOOM_AT_PX = 560; // In a larger view, the cards are magnified.
const STRETCH = 1.4; // the greatest ratio of a ring's width to its height
const CLIENT_SIZE = { width: 74, height: 28 };
// The client is slightly below the middle of the ring, at this share of the ring's height.
const CLIENT_Y_SHARE = 0.54;
const TITLE_EMS = 16; // the width of a group's title, with its margins
const TITLE_HEIGHT = 28;
const TITLE_GAP = 20; // the distance from a title's baseline to the top of its ring

const MARK_RADIUS = 9;
// With Details on, heartbeats crowd the view, so marks are smaller.
const SMALL_MARK_RADIUS = 5.4;
const MARK_CLEARANCE = 18; // A mark starts and ends this far outside a card.
// Marks are offset sideways by this much, so that marks in opposite directions do not overlap.
const MARK_OFFSET = 6;
const MARKS_MAX = 150; // While more marks than this are in flight, new marks are dropped.
const FADE_FROM = 0.75; // A mark begins to fade after this share of its flight.
// The mark of a broadcast travels only this share of its path, because nobody knows who receives the frame.
const BROADCAST_SHARE = 0.85;

const SVG_NAMESPACE = "http://www.w3.org/2000/svg";
const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

/** Draws into `root`. `sendCommand` sends a command to the backend. A click on a node calls `onSelect(id)`. */
export class TopologyView {
  constructor(root, sendCommand, onSelect) {
    this.root = root;
    this.sendCommand = sendCommand;
    this.onSelect = onSelect;
    this.cards = new Map(); // node id: its Card
    this.boxes = new Map(); // id of a node or of the client: its box
    this.firstClientId = null; // null until a client has written something
    this.layoutInputs = ""; // everything on which the present layout depends, as JSON
    this.marksInFlight = 0;

    this.background = makeSvg("svg", {}); // links, and the titles and walls of groups
    this.markLayer = makeSvg("svg", { "aria-hidden": true });
    this.client = make("div", { className: "client", hidden: true }, "client");
    root.append(this.background, this.markLayer, this.client);
  }

  /** Draw `viewState`. `selectedId` is the id of the selected node, or null. */
  show(viewState, selectedId) {
    showLegend(viewState.signs);
    this.showCards(viewState.nodes, selectedId);
    this.arrange(viewState);
    this.launchMarks(viewState);
    this.placeLessonMarks(viewState);
  }

  // Cards.

  showCards(nodes, selectedId) {
    const ids = nodes.map((node) => node.node_id);
    for (const [id, card] of this.cards) {
      if (!ids.includes(id)) {
        card.root.remove();
        this.cards.delete(id);
      }
    }

    for (const node of nodes) {
      const id = node.node_id;
      if (!this.cards.has(id)) this.addCard(id);
      this.cards.get(id).show(node, id === selectedId);
    }
  }

  addCard(id) {
    const card = new Card(id, this.sendCommand, this.onSelect);
    this.cards.set(id, card);

    // The elements stay sorted by id, so that the Tab key visits the nodes in that order.
    const higherIds = [...this.cards.keys()].filter((otherId) => otherId > id);
    if (higherIds.length) {
      const nextCard = this.cards.get(Math.min(...higherIds));
      nextCard.root.before(card.root);
    } else {
      this.root.append(card.root);
    }
  }

  // Layout.

  /** Put the cards in their places, as large as they can be without touching. */
  arrange({ nodes, titles, links, client }) {
    const view = { width: this.root.clientWidth, height: this.root.clientHeight };
    const sizes = nodes.map((node) => this.cards.get(node.node_id).size());
    const places = nodes.map((node) => node.place);

    const inputs = JSON.stringify([view, sizes, places, titles, links, client]);
    const isHidden = view.width === 0;
    if (isHidden || inputs === this.layoutInputs) return;
    this.layoutInputs = inputs;

    const layout = new Layout(view, sizes, places, titles.length);
    this.root.style.setProperty("--zoom", layout.zoom);
    this.boxes.clear();
    for (const [index, node] of nodes.entries()) {
      const card = this.cards.get(node.node_id);
      this.place(node.node_id, card.root, layout.cardBox(node.place, sizes[index]));
    }

    this.firstClientId = client;
    this.placeClient(layout.clientBox());
    this.drawBackground(layout, links, titles);
  }

  place(id, element, box) {
    this.boxes.set(id, box);
    element.style.translate = `${box.x}px ${box.y}px`;
  }

  /** Show the client in `box`, unless there is no client or a card is in the way. */
  placeClient(box) {
    const isCovered = [...this.boxes.values()].some((cardBox) => overlaps(cardBox, box));
    this.client.hidden = !this.firstClientId || isCovered;
    if (!this.client.hidden) this.place(this.firstClientId, this.client, box);
  }

  /** Draw the links between the nodes and, during a partition, the groups' titles and the walls between them. */
  drawBackground({ view, margin, columnWidth, ringTop }, links, titles) {
    const elements = links.map(([from, to]) => makeLine(this.boxes.get(from), this.boxes.get(to)));

    const style = `font-size: min(1em, ${columnWidth / TITLE_EMS}px)`;
    for (const [group, title] of titles.entries()) {
      const x = (group + 0.5) * columnWidth;
      elements.push(makeSvg("text", { x, y: ringTop - TITLE_GAP, style }, title));
    }

    for (let group = 1; group < titles.length; group++) {
      const x = group * columnWidth;
      elements.push(makeLine({ x, y: margin }, { x, y: view.height - margin }, "wall"));
    }
    this.background.replaceChildren(...elements);
  }

  // Marks.

  /** Start the animation of the marks that are new in `viewState`. */
  launchMarks(viewState) {
    const { marks, signs, arrow, hop_ms, time } = viewState;
    const hasDetails = document.body.classList.contains("details");
    // Slow motion slows the marks down, but fast playback does not speed them up.
    const speed = Math.min(1, time.speed);
    const durationMs = hop_ms / speed;

    for (const [signName, from, to, caption, delayMs] of marks) {
      // A mark whose delay is null, such as a heartbeat, is shown only with Details on.
      if (!hasDetails && delayMs === null) continue;

      for (const path of this.pathsOf(from, to, viewState)) {
        if (hasDetails) {
          const mark = makeMark(signs[signName], arrow, path.angle, SMALL_MARK_RADIUS);
          this.animate(mark, path, { duration: durationMs });
        } else {
          const mark = makeMark(signs[signName], arrow, path.angle, MARK_RADIUS, caption);
          this.animate(mark, path, { duration: durationMs, delay: delayMs / speed });
        }
      }
    }
  }

  /** Draw the marks of a lesson. They are not animated here, because each view state gives their positions. */
  placeLessonMarks(viewState) {
    const { lesson, signs, arrow } = viewState;
    // In a lesson, remove all earlier marks. Outside a lesson, remove only those that a lesson has left behind.
    const oldMarks = this.markLayer.querySelectorAll(lesson ? ".traveller" : ".placed");
    for (const mark of oldMarks) mark.remove();
    if (!lesson) return;

    for (const [signName, from, to, progress] of lesson.in_flight) {
      for (const path of this.pathsOf(from, to, viewState)) {
        const mark = makeMark(signs[signName], arrow, path.angle, MARK_RADIUS);
        mark.classList.add("placed");
        mark.style.transform = path.transformAt(progress);
        this.markLayer.append(mark);
      }
    }
  }

  /** Return a Path to each visible receiver of a frame. `from` and `to` are ids; `to` is null for a broadcast. */
  pathsOf(from, to, viewState) {
    const start = this.boxOf(from);
    if (!start) return [];

    const isBroadcast = to === null;
    const receivers = isBroadcast ? reachableFrom(from, viewState) : [to];
    const paths = [];
    for (const receiver of receivers) {
      const end = this.boxOf(receiver);
      if (end && end !== start) paths.push(new Path(start, end, isBroadcast));
    }
    return paths;
  }

  /** Return the box of a node or client, or undefined if it is not shown. All clients share one box. */
  boxOf(id) {
    const isClient = this.firstClientId !== null && id >= this.firstClientId;
    return this.boxes.get(isClient ? this.firstClientId : id);
  }

  /** Move `mark` along `path`, and then remove it. `timing` is {duration, delay}, in ms. */
  animate(mark, path, timing) {
    if (this.marksInFlight > MARKS_MAX || document.hidden) return;

    // The mark is invisible until its delay has passed.
    mark.style.opacity = 0;
    this.markLayer.append(mark);
    this.marksInFlight += 1;

    const keyframes = [
      { opacity: 1, transform: path.transformAt(0) },
      { opacity: 1, offset: FADE_FROM },
      { opacity: 0, transform: path.transformAt(1) },
    ];
    const removeMark = () => {
      this.marksInFlight -= 1;
      mark.remove();
    };
    const animation = mark.animate(keyframes, timing);
    animation.onfinish = removeMark;
    animation.oncancel = removeMark;
  }
}

/** Return the ids of the running nodes that no partition separates from `sender`. */
function reachableFrom(sender, { nodes, groups }) {
  const running = nodes.filter((node) => node.style !== "gone");
  const isOnSameSide = (id) => groups.every((group) => group.includes(sender) === group.includes(id));
  return running.map((node) => node.node_id).filter(isOnSameSide);
}

// Geometry.

/** The geometry of the view. Each group of a partition has a column, in which its cards form a ring.
 *
 * `view` and each of `cardSizes` is a {width, height}. `places` has the `SceneNode.place` of each node.
 * Without a partition, `groupCount` is 0, and all cards form one ring. */
class Layout {
  constructor(view, cardSizes, places, groupCount) {
    this.view = view;
    this.margin = Math.min(CARD_GAP, view.width / 40);
    this.columnWidth = view.width / Math.max(1, groupCount);

    const titleHeight = groupCount ? TITLE_HEIGHT : 0;
    this.ringTop = this.margin + titleHeight;
    this.ringHeight = view.height - this.ringTop - this.margin;
    this.ringWidth = Math.min(this.columnWidth - 2 * this.margin, STRETCH * this.ringHeight);

    // Every card gets as much space as the largest card needs.
    this.cardWidth = Math.max(1, ...cardSizes.map((size) => size.width));
    this.cardHeight = Math.max(1, ...cardSizes.map((size) => size.height));
    this.zoom = this.largestZoom(places);
  }

  /** Return the largest zoom that suits the view, and at which the cards fit their ring without touching. */
  largestZoom(places) {
    const shorterSide = Math.min(this.view.width, this.view.height);
    const preferredZoom = Math.max(1, shorterSide / ZOOM_AT_PX);
    let zoom = Math.min(preferredZoom, this.ringWidth / this.cardWidth, this.ringHeight / this.cardHeight);

    for (const [index, [group, x, y]] of places.entries()) {
      for (const [otherGroup, otherX, otherY] of places.slice(index + 1)) {
        if (group !== otherGroup) continue;
        // It is enough if two cards are apart in one direction.
        const sideBySide = zoomThatSeparates(Math.abs(x - otherX), this.ringWidth, this.cardWidth);
        const stacked = zoomThatSeparates(Math.abs(y - otherY), this.ringHeight, this.cardHeight);
        zoom = Math.min(zoom, Math.max(sideBySide, stacked));
      }
    }
    return zoom;
  }

  /** Return the box for a card of `size`. `x` and `y` run from 0 to 1 across the ring of `group`. */
  cardBox([group, x, y], size) {
    const centreX = (group + 0.5) * this.columnWidth;
    const centreY = this.ringTop + this.ringHeight / 2;
    // The centre of a card stays half a card away from each edge of the ring.
    const rangeX = this.ringWidth - this.zoom * this.cardWidth;
    const rangeY = this.ringHeight - this.zoom * this.cardHeight;
    return this.zoomedBox(centreX + (x - 0.5) * rangeX, centreY + (y - 0.5) * rangeY, size);
  }

  clientBox() {
    const y = this.ringTop + CLIENT_Y_SHARE * this.ringHeight;
    return this.zoomedBox(this.view.width / 2, y, CLIENT_SIZE);
  }

  zoomedBox(x, y, { width, height }) {
    return { x, y, width: width * this.zoom, height: height * this.zoom };
  }
}

/** Return the largest zoom that leaves a gap between two cards whose places differ by `distance` on one axis. */
function zoomThatSeparates(distance, ringLength, cardLength) {
  if (distance === 0) return 0; // No zoom separates the cards on this axis.

  // Find the length of the smallest ring that separates the cards at zoom 1.
  const betweenCentres = cardLength + CARD_GAP;
  const rangeOfCentres = betweenCentres / distance;
  const neededRingLength = rangeOfCentres + cardLength; // Half a card extends beyond each end.
  return ringLength / neededRingLength;
}

function overlaps(box, otherBox) {
  const overlapsInX = Math.abs(box.x - otherBox.x) < (box.width + otherBox.width) / 2;
  const overlapsInY = Math.abs(box.y - otherBox.y) < (box.height + otherBox.height) / 2;
  return overlapsInX && overlapsInY;
}

/** The path of a mark: the part of the line between the centres of two boxes that lies outside both boxes. */
class Path {
  constructor(start, end, isBroadcast) {
    this.start = start;
    this.end = end;
    this.isBroadcast = isBroadcast;
    this.dx = end.x - start.x;
    this.dy = end.y - start.y;
    this.angle = Math.atan2(this.dy, this.dx);
  }

  /** Return the CSS transform of a mark whose flight is at `progress`, from 0 to 1. */
  transformAt(progress) {
    // If the user prefers reduced motion, the mark stands still halfway.
    if (reducedMotion.matches) progress = 0.5;
    if (this.isBroadcast) progress *= BROADCAST_SHARE;

    const firstShare = this.shareInside(this.start);
    const lastShare = 1 - this.shareInside(this.end);
    const share = firstShare + progress * (lastShare - firstShare);

    const offset = sideways(this.angle, MARK_OFFSET);
    const x = this.start.x + share * this.dx + offset.x;
    const y = this.start.y + share * this.dy + offset.y;
    return `translate(${x}px, ${y}px)`;
  }

  /** Return the share of the line that lies within `box` and its clearance, but at most half of the line. */
  shareInside(box) {
    const untilSide = (box.width / 2 + MARK_CLEARANCE) / Math.abs(this.dx);
    const untilTopOrBottom = (box.height / 2 + MARK_CLEARANCE) / Math.abs(this.dy);
    return Math.min(untilSide, untilTopOrBottom, 0.5);
  }
}

/** Return the vector of `length` that is perpendicular to the direction `angle`, in radians. */
function sideways(angle, length) {
  return { x: -Math.sin(angle) * length, y: Math.cos(angle) * length };
}

// SVG elements.

function makeSvg(tag, attributes, ...children) {
  const element = document.createElementNS(SVG_NAMESPACE, tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

function makeLine(from, to, className = "") {
  return makeSvg("line", { x1: from.x, y1: from.y, x2: to.x, y2: to.y, class: className });
}

/** Create the shape of a host_ui.model.style.Sign, with a radius of about 1. */
function makeSign([colour, corners, isHollow]) {
  const style = isHollow ? `fill: none; stroke: ${colour}; stroke-width: .45` : `fill: ${colour}`;
  if (corners.length) return makeSvg("polygon", { points: corners.join(" "), class: "mark", style });
  return makeSvg("circle", { r: 0.8, class: "mark", style });
}

/** Create a mark: a sign, an arrow (host_ui.model.style.ARROW) in the direction `angle`, and a caption. */
function makeMark(sign, arrow, angle, radius, caption = "") {
  const degrees = (angle * 180) / Math.PI;
  const arrowLines = arrow.map((points) => makeSvg("polyline", { points: points.join(" ") }));
  const rotatedArrow = makeSvg("g", { class: "arrow", transform: `rotate(${degrees})` }, ...arrowLines);
  const symbol = makeSvg("g", { transform: `scale(${radius})` }, rotatedArrow, makeSign(sign));

  // The caption begins beside the symbol, and extends away from it.
  const { x, y } = sideways(angle, 2 * radius);
  const anchor = x < 0 ? "end" : "start";
  const text = makeSvg("text", { x, y, class: "caption", style: `text-anchor: ${anchor}` }, caption);
  return makeSvg("g", { class: "traveller" }, symbol, text);
}

function showLegend(signs) {
  rebuildIfChanged($("legend"), signs, () => Object.entries(signs).map(makeLegendItem));
}

function makeLegendItem([name, sign]) {
  const icon = makeSvg("svg", { viewBox: "-1.5 -1.5 3 3" }, makeSign(sign));
  return make("span", {}, icon, name);
}
