// The topology view, which renders a host_ui.model.presentation.scene.Scene more plainly than the desktop viewer. Each node is a card
// (card.js) that holds all its labels and controls, so that the space between the cards is free for marks.
// A mark is the label of a radio frame, and travels from the sender's card to the receiver's.
//
// All lengths are in px. A "box" is a rectangle {x, y, width, height} whose x and y are its centre.

import { Card } from "./card.js";
import { cssColour, make } from "./dom.js";

const CARD_GAP = 24; // the space between two cards, and the largest margin of the view
const ZOOM_AT_PX = 560; // In a larger view, the cards are magnified.
const STRETCH = 1.4; // the greatest ratio of a ring's width to its height
const CLIENT_SIZE = { width: 74, height: 28 };
// The client is slightly below the middle of the ring, at this share of the ring's height.
const CLIENT_Y_SHARE = 0.54;
const TITLE_EMS = 16; // the width of a group's title, with its margins
const TITLE_HEIGHT = 28;
const TITLE_GAP = 20; // the distance from a title's baseline to the top of its ring

const MARK_CLEARANCE = 8; // A mark starts and ends this far outside a card.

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

    this.background = makeSvg("svg", {}); // links, and the titles and walls of groups
    this.markLayer = make("div", { className: "marks", ariaHidden: "true" });
    this.client = make("div", { className: "client", hidden: true }, "client");
    root.append(this.background, this.markLayer, this.client);
  }

  /** Draw `viewState`. `selectedId` is the id of the selected node, or null. */
  show(viewState, selectedId) {
    this.showCards(viewState.nodes, selectedId);
    this.arrange(viewState);
    this.showMarks(viewState.marks);
    this.root.style.setProperty("--glow", viewState.glow);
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
      const wall = makeLine({ x, y: margin }, { x, y: view.height - margin }, "wall");
      wall.onclick = () => this.sendCommand("fault", "heal");
      elements.push(wall);
    }
    this.background.replaceChildren(...elements);
  }

  // Marks.

  /** Put each mark where the view state says. The presenter's clock moves them, like everything else. */
  showMarks(marks) {
    const elements = [];
    for (const { src, dst, progress, colour, label } of marks) {
      const [start, end] = [this.boxes.get(src), this.boxes.get(dst)];
      if (!start || !end) continue;
      // If the user prefers reduced motion, the mark stands still halfway.
      const { x, y } = pointBetween(start, end, reducedMotion.matches ? 0.5 : progress);
      const style = `translate: ${x}px ${y}px; background: ${cssColour(colour)}`;
      elements.push(make("div", { className: "mark", style }, label));
    }
    if (elements.length || this.markLayer.firstChild) this.markLayer.replaceChildren(...elements);
  }
}

// Geometry.

/** The geometry of the view. Each group of a partition has a column, in which its cards form a ring.
 *
 * `view` and each of `cardSizes` is a {width, height}. `places` has the `place` of each node.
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

/** Return the point at `progress`, from 0 to 1, on the way from the edge of one box to the edge of another. */
function pointBetween(start, end, progress) {
  const [dx, dy] = [end.x - start.x, end.y - start.y];
  const shareInside = ({ width, height }) =>
    Math.min((width / 2 + MARK_CLEARANCE) / Math.abs(dx), (height / 2 + MARK_CLEARANCE) / Math.abs(dy), 0.5);
  const first = shareInside(start);
  const share = first + progress * (1 - shareInside(end) - first);
  return { x: start.x + share * dx, y: start.y + share * dy };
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
