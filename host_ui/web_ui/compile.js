// MicroPython's compiler, mpy-cross. It is downloaded on first use.

const urlOf = (name) => new URL(`mpy-cross/${name}`, import.meta.url).href;
const OFFLINE = "The compiler could not be downloaded. Check your connection and try again.";

/** Load the compiler's script, which defines the global `MpyCross`. */
function load() {
  return new Promise((resolve, reject) => {
    const script = document.createElement("script");
    script.src = urlOf("mpy-cross-v6.js");
    script.onload = resolve;
    script.onerror = reject;
    document.head.append(script);
  });
}

/** Compile `source` as the file `name`. Resolves to [.mpy bytes or undefined, compiler output]. */
export async function compile(name, source, options) {
  try {
    if (!self.MpyCross) await load();
  } catch {
    return [undefined, OFFLINE];
  }
  return new Promise((done) => {
    MpyCross({
      arguments: [...options, name],
      inputFileContents: source,
      locateFile: urlOf,
      onAbort: () => done([undefined, OFFLINE]),
      callback: (status, mpy, out, errors) => done([mpy, [...out, ...errors].join("\n")]),
    });
  });
}
