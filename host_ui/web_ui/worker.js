// The web worker of the in-browser demo: runs tools/demo/browser_demo.py in Pyodide.

import { loadPython } from "./python.js";

const STEP_MS = 8;

const python = await loadPython("raftnow.tar", (loaded) => postMessage({ loaded }));
const demo = python.runPython(`
from raftnow.tools.demo.browser_demo import BrowserDemo
BrowserDemo()
`);
postMessage({ about: demo.about() });
onmessage = ({ data }) => demo.execute(JSON.stringify(data));

function step() {
  const viewState = demo.step();
  if (viewState) postMessage({ viewState });
  setTimeout(step, STEP_MS);
}
step();
