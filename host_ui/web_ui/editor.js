// The code editor: CodeMirror, which the website's build bundles into this file.

import { defaultKeymap, history, historyKeymap, indentWithTab } from "@codemirror/commands";
import { pythonLanguage } from "@codemirror/lang-python";
import { bracketMatching, indentOnInput, indentUnit, syntaxHighlighting } from "@codemirror/language";
import { EditorState, StateEffect, StateField } from "@codemirror/state";
import { Decoration, EditorView, keymap, lineNumbers, placeholder } from "@codemirror/view";
// The colours of the highlighter's classes are in page.css.
import { classHighlighter } from "@lezer/highlight";

const setFailure = StateEffect.define();

/** The mark on the failing line. It moves with its line while the user edits. */
const failure = StateField.define({
  create: () => Decoration.none,
  update(marks, { changes, effects }) {
    const replacement = effects.find((effect) => effect.is(setFailure));
    return replacement ? replacement.value : marks.map(changes);
  },
  provide: (field) => EditorView.decorations.from(field),
});

/** An editor in `parent`. It calls `onEdit()` after each change, and `onRun()` for Ctrl-Enter. */
export class Editor {
  constructor(parent, onEdit, onRun) {
    const run = () => {
      onRun();
      return true;
    };
    this.extensions = [
      lineNumbers(),
      placeholder("No app. Write one here, or choose an example."),
      // Lines wrap only on a wide screen, because a phone would wrap every line.
      matchMedia("(min-width: 600px)").matches ? EditorView.lineWrapping : [],
      history(),
      pythonLanguage,
      indentUnit.of("    "),
      indentOnInput(),
      bracketMatching(),
      syntaxHighlighting(classHighlighter),
      keymap.of([{ key: "Mod-Enter", run }, ...defaultKeymap, ...historyKeymap, indentWithTab]),
      failure,
      EditorView.contentAttributes.of({ "aria-label": "The app. To leave the editor, press Escape, then Tab" }),
      EditorView.updateListener.of(({ docChanged }) => {
        if (docChanged) onEdit();
      }),
    ];
    this.view = new EditorView({ parent });
  }

  get text() {
    return this.view.state.doc.toString();
  }

  /** Show another document, with an empty undo history. */
  open(text) {
    this.view.setState(EditorState.create({ doc: text, extensions: this.extensions }));
    this.view.scrollDOM.scrollTo(0, 0);
  }

  /** Replace the text, as an edit that can be undone. */
  replace(text) {
    this.view.dispatch({ changes: { from: 0, to: this.view.state.doc.length, insert: text } });
    this.view.focus();
  }

  /** Mark line `number` (from 1) with `message`, and scroll to it. */
  markFailure(number, message) {
    const { doc } = this.view.state;
    const { from } = doc.line(Math.max(1, Math.min(number, doc.lines)));
    const mark = Decoration.line({ class: "failing", attributes: { "data-message": message } });
    const reveal = EditorView.scrollIntoView(from, { y: "nearest", yMargin: 40 });
    this.view.dispatch({ effects: [setFailure.of(Decoration.set(mark.range(from))), reveal] });
  }

  clearFailure() {
    this.view.dispatch({ effects: setFailure.of(Decoration.none) });
  }
}
