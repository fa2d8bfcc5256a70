// The examples, the editor and the app's output.
//
// Each example has its own draft in the browser's local storage, so choosing another example or
// closing the page loses no text.

import { compile } from "./compile.js";
import { Editor } from "./editor.js";
import { encodeForUrl, decodeFromUrl } from "./links.js";
import { $, append, make, set } from "./dom.js";

const LINES_MAX = 200;
const COPIED_MS = 2000;
const FAILURE = /\bapp\.py,? line (\d+):? (.*)/;

/** `examples` is a list of {name, title, hint, source}, and `first` names the example to start with.
 * `sendCommand` sends a command to the backend. */
export class Apps {
  constructor(examples, first, sendCommand) {
    this.sendCommand = sendCommand;
    this.first = examples.find(({ name }) => name === first);
    this.running = null; // the {example, source} that the nodes run
    this.failure = ""; // a sentence about the nodes on which the running app has failed
    this.buttons = new Map();
    this.editor = new Editor($("editor"), () => this.saveDraft(), () => this.run());
    for (const example of examples) this.addToMenu(example, () => this.run());
    $("run").onclick = () => this.run();
    $("restore").onclick = () => this.editor.replace(this.example.source);
    $("share").onclick = () => this.share();
    this.open(this.first);
  }

  /** Add a button that opens `example`, and then calls `onOpen`. */
  addToMenu(example, onOpen) {
    const button = make("button", { textContent: example.title });
    button.onclick = () => {
      this.open(example);
      onOpen?.();
    };
    this.buttons.set(example, button);
    $("examples").append(button);
  }

  /** Show the app that a link contains, without running it. */
  async openLink(encoded) {
    const source = await decodeFromUrl(encoded);
    const hint = "The nodes have the link's app.";
    const example = { name: encoded, title: "From the link", hint, source, isUntrusted: true };
    this.addToMenu(example);
    this.open(example);
  }

  open(example) {
    this.example = example;
    this.editor.open(draftOf(example) ?? example.source);
    this.showStatus();
  }

  saveDraft() {
    const { example, editor } = this;
    if (editor.text === example.source) localStorage.removeItem(keyOf(example));
    else localStorage.setItem(keyOf(example), editor.text);
    this.showStatus();
  }

  /** Run the first example on new nodes. The user's edits are left out, as they may have blocked the old nodes. */
  restart() {
    this.start(this.first, this.first.source);
  }

  async run() {
    const example = this.example;
    const source = this.editor.text;
    this.editor.clearFailure();
    if (source !== example.source || example.isUntrusted) {
      // The simulated nodes run CPython, which accepts more than a board does.
      const [mpy, output] = await compile("app.py", source, ["-O0", "-s", "app.py"]);
      if (!mpy) {
        this.showCompileError(output, source);
        return;
      }
    }
    this.start(example, source);
  }

  /** Replace the app's output by the error in the compiler's `traceback`. */
  showCompileError(traceback, source) {
    const position = traceback.match(/, line \d+/)?.[0] ?? "";
    const message = traceback.trim().split("\n").at(-1);
    $("printed").replaceChildren();
    this.print([`app.py${position}: ${message}`], source);
  }

  start(example, source) {
    if (this.sendCommand("run", example.name, source)) this.running = { example, source };
    this.showStatus();
  }

  /** Show the app's output and errors, taken from a view state. */
  show({ printed, is_output_new, nodes }) {
    const failed = nodes.filter((node) => node.app_error).length;
    const where = failed === nodes.length ? "all nodes" : `${failed} of ${nodes.length} nodes`;
    this.failure = failed ? `The app has failed on ${where}. Its output says why.` : "";
    this.showHint();
    if (is_output_new) this.editor.clearFailure();
    this.print(printed, this.running.source);
  }

  /** Show the `lines` that the app `source` has printed. After an error, mark the failing line in the editor. */
  print(lines, source) {
    const rows = lines.map((line) => make("div", { textContent: line, className: FAILURE.test(line) ? "bad" : "" }));
    append($("printed"), rows, LINES_MAX);

    const lastError = lines.findLast((line) => FAILURE.test(line));
    // After an edit, the error's line number may no longer be right.
    if (lastError && source === this.editor.text) {
      const [, lineNumber, message] = lastError.match(FAILURE);
      this.editor.markFailure(Number(lineNumber), message);
    }
  }

  showStatus() {
    const { example, running } = this;
    for (const [listedExample, button] of this.buttons) {
      button.ariaPressed = String(listedExample === example);
      button.classList.toggle("edited", draftOf(listedExample) !== null);
    }
    const isRunning = this.editor.text === running?.source;
    $("restore").hidden = draftOf(example) === null;
    $("untrusted-app").hidden = !example.isUntrusted || running?.example === example;
    set($("app-status"), { textContent: isRunning ? "" : "not running yet" });
    document.body.classList.toggle("no-app", running?.source === "");
    this.showHint();
  }

  showHint() {
    const { running, failure } = this;
    const isEdited = running && running.source !== running.example.source;
    const hint = isEdited ? "The nodes have your app." : (running?.example.hint ?? "");
    set($("hint"), { textContent: failure || hint });
  }

  async share() {
    const link = new URL(`#app=${await encodeForUrl(this.editor.text)}`, location);
    try {
      await navigator.clipboard.writeText(link);
    } catch {
      return prompt("This page may not use the clipboard. Copy the link here:", link);
    }
    $("share").textContent = "Copied";
    setTimeout(() => ($("share").textContent = "Copy a link"), COPIED_MS);
  }
}

const keyOf = (example) => `draft ${example.name}`;
const draftOf = (example) => localStorage.getItem(keyOf(example));
