// Python in this browser: Pyodide, our modules, and AES, which they need (tools/demo/browser_aes.py).

import { cbc, ecb } from "./noble/aes.js";
import { loadPyodide } from "./pyodide/pyodide.mjs";

const WHOLE = { disablePadding: true };
const beside = (name) => new URL(name, import.meta.url).href;

/** Pyodide with the modules of these `archives`. `told(bytes)`: how much has come. Fails without a network. */
export async function begin(archives, told) {
  const get = self.fetch;
  try {
    return await load(archives, told, get);
  } finally {
    self.fetch = get;
  }
}

async function load(archives, told, get) {
  let loaded = 0;
  // What is big lies there packed, as few servers do that.
  self.fetch = async (address) => {
    const type = { wasm: "application/wasm", mjs: "text/javascript" }[String(address).split(".").pop()];
    const response = await get(type ? `${address}.packed` : address);
    if (!response.ok) throw new Error(`${address}: ${response.status} ${response.statusText}`);
    const count = new TransformStream({
      transform(chunk, out) {
        loaded += chunk.length;
        told(loaded);
        out.enqueue(chunk);
      },
    });
    const body = response.body.pipeThrough(count);
    if (!type) return new Response(body);
    return new Response(body.pipeThrough(new DecompressionStream("gzip")), { headers: { "Content-Type": type } });
  };
  const whole = async (name) => (await fetch(name)).arrayBuffer();
  const [inside, ...sources] = await Promise.all([beside("pyodide/pyodide.asm.mjs"), ...archives].map(whole));
  const { default: createPyodideModule } = await import(URL.createObjectURL(new Blob([inside], { type: "text/javascript" })));
  const python = await loadPyodide({ createPyodideModule });
  python.registerJsModule("noble_aes", {
    turn: (way, key, start, data) => (start ? cbc(key, start, WHOLE) : ecb(key, WHOLE))[way](data),
  });
  for (const source of sources) python.unpackArchive(source, "zip");
  python.runPython(`
import sys
sys.path.insert(0, "")
import raftnow.tools.demo.browser_aes
`);
  return python;
}
