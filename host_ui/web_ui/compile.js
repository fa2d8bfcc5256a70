// MicroPython's compiler, mpy-cross. It is downloaded on first use.

const beside = (name) => new URL(`mpy-cross/${name}`, import.meta.url).href;
const OFFLINE = "The compiler could not be downloaded. Check your connection and try again.";

const load = () =>
  new Promise((onload, onerror) =>
    document.head.append(
      Object.assign(document.createElement("script"), { src: beside("mpy-cross-v6.js"), onload, onerror }),
    ),
  );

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
      locateFile: beside,
      onAbort: () => done([undefined, OFFLINE]),
      callback: (status, mpy, out, errors) => done([mpy, [...out, ...errors].join("\n")]),
    });
  });
}
