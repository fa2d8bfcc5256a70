// A text in a link: behind the #, so that no server sees it.

/** `text` in letters that a link can hold. */
export async function packed(text) {
  const bytes = await through(new CompressionStream("deflate-raw"), new TextEncoder().encode(text));
  return btoa(String.fromCharCode(...bytes)).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/** The text that `packed` was given; a sentence, if the link is damaged. */
export async function unpacked(letters) {
  try {
    const bytes = atob(letters.replaceAll("-", "+").replaceAll("_", "/"));
    const whole = await through(new DecompressionStream("deflate-raw"), Uint8Array.from(bytes, (one) => one.charCodeAt()));
    return new TextDecoder().decode(whole);
  } catch {
    return "# The link is damaged: ask for it again.\n";
  }
}

async function through(stream, bytes) {
  return new Uint8Array(await new Response(new Blob([bytes]).stream().pipeThrough(stream)).arrayBuffer());
}
