// Loads Python in the browser: Pyodide, our modules, and their AES backend (tools/demo/browser_aes.py).

import { cbc, ecb } from "./noble/aes.js";
import { loadPyodide } from "./pyodide/pyodide.mjs";

const NO_PADDING = { disablePadding: true };
const beside = (name) => new URL(name, import.meta.url).href;

/** Load Pyodide and the modules in `archive`, calling `onProgress(bytes loaded)`. Rejects if a download fails. */
export async function begin(archive, onProgress) {
  const get = self.fetch;
  try {
    return await load(archive, onProgress, get);
  } finally {
    self.fetch = get;
  }
}

async function load(archive, onProgress, get) {
  let loaded = 0;
  // The large files are stored gzipped, because few servers compress them.
  self.fetch = async (address) => {
    const type = { wasm: "application/wasm", mjs: "text/javascript" }[String(address).split(".").pop()];
    const response = await get(type ? `${address}.packed` : address);
    if (!response.ok) throw new Error(`${address}: ${response.status} ${response.statusText}`);
    const count = new TransformStream({
      transform(chunk, out) {
        loaded += chunk.length;
        onProgress(loaded);
        out.enqueue(chunk);
      },
    });
    const body = response.body.pipeThrough(count);
    if (!type) return new Response(body);
    return new Response(body.pipeThrough(new DecompressionStream("gzip")), { headers: { "Content-Type": type } });
  };
  const download = async (name) => (await fetch(name)).arrayBuffer();
  const [inside, source] = await Promise.all([beside("pyodide/pyodide.asm.mjs"), archive].map(download));
  const { default: createPyodideModule } = await import(URL.createObjectURL(new Blob([inside], { type: "text/javascript" })));
  const python = await loadPyodide({ createPyodideModule });
  python.registerJsModule("noble_aes", {
    turn: (direction, key, iv, data) => (iv ? cbc(key, iv, NO_PADDING) : ecb(key, NO_PADDING))[direction](data),
  });
  python.unpackArchive(source, "zip");
  python.runPython(`
import sys
sys.path.insert(0, "")
import raftnow.tools.demo.browser_aes
`);
  return python;
}
