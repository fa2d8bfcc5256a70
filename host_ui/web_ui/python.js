// Loads Python in the browser: Pyodide, our modules, and their AES backend (tools/demo/browser_aes.py).

import { cbc, ecb } from "./noble/aes.js";
import { loadPyodide } from "./pyodide/pyodide.mjs";

const NO_PADDING = { disablePadding: true };
// {suffix: content type} of the large files. They are stored gzipped, because few servers would compress them.
const PACKED_TYPES = { wasm: "application/wasm", mjs: "text/javascript", tar: "application/x-tar" };
const urlOf = (name) => new URL(name, import.meta.url).href;

/** Load Pyodide and the modules in `archive`, calling `onProgress(bytes loaded)`. Rejects if a download fails. */
export async function loadPython(archive, onProgress) {
  // Pyodide downloads its files with the global `fetch`, so that function is replaced while it loads.
  const nativeFetch = self.fetch;
  self.fetch = makeUnpackingFetch(nativeFetch, onProgress);
  try {
    return await load(archive);
  } finally {
    self.fetch = nativeFetch;
  }
}

/** Return a `fetch` that unpacks the files of PACKED_TYPES, and reports the total bytes to `onProgress`. */
function makeUnpackingFetch(nativeFetch, onProgress) {
  let loadedBytes = 0;

  function countChunk(chunk, controller) {
    loadedBytes += chunk.length;
    onProgress(loadedBytes);
    controller.enqueue(chunk);
  }

  return async (address) => {
    const suffix = String(address).split(".").pop();
    const isPacked = suffix in PACKED_TYPES;
    const response = await nativeFetch(isPacked ? `${address}.packed` : address);
    if (!response.ok) throw new Error(`${address}: ${response.status} ${response.statusText}`);

    const body = response.body.pipeThrough(new TransformStream({ transform: countChunk }));
    if (!isPacked) return new Response(body);
    const unpacked = body.pipeThrough(new DecompressionStream("gzip"));
    return new Response(unpacked, { headers: { "Content-Type": PACKED_TYPES[suffix] } });
  };
}

async function download(address) {
  const response = await fetch(address);
  return response.arrayBuffer();
}

/** Run AES on `data`: in CBC mode if there is an `iv`, otherwise in ECB. `direction` is "encrypt" or "decrypt". */
function runAes(direction, key, iv, data) {
  const cipher = iv ? cbc(key, iv, NO_PADDING) : ecb(key, NO_PADDING);
  return cipher[direction](data);
}

async function load(archive) {
  const [runtime, modules] = await Promise.all([download(urlOf("pyodide/pyodide.asm.mjs")), download(archive)]);

  // `import` cannot unpack a file, so it gets Pyodide's runtime from memory.
  const runtimeUrl = URL.createObjectURL(new Blob([runtime], { type: "text/javascript" }));
  const { default: createPyodideModule } = await import(runtimeUrl);
  const python = await loadPyodide({ createPyodideModule });

  python.registerJsModule("noble_aes", { turn: runAes });
  python.unpackArchive(modules, "tar");
  python.runPython(`
import sys
sys.path.insert(0, "")
import raftnow.tools.demo.browser_aes
`);
  return python;
}
