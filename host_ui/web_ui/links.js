// Encodes text for a URL fragment, which browsers do not send to the server.

/** Compress `text` and encode it as base64url. */
export async function encodeForUrl(text) {
  const bytes = await transform(new CompressionStream("deflate-raw"), new TextEncoder().encode(text));
  const base64 = btoa(String.fromCharCode(...bytes));
  return base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/** Reverse `encodeForUrl`. A corrupt link yields a Python comment that reports the problem. */
export async function decodeFromUrl(encoded) {
  try {
    const base64 = encoded.replaceAll("-", "+").replaceAll("_", "/");
    const compressed = Uint8Array.from(atob(base64), (character) => character.charCodeAt());
    const bytes = await transform(new DecompressionStream("deflate-raw"), compressed);
    return new TextDecoder().decode(bytes);
  } catch {
    return "# The link is damaged: ask for it again.\n";
  }
}

async function transform(stream, bytes) {
  const output = new Blob([bytes]).stream().pipeThrough(stream);
  return new Uint8Array(await new Response(output).arrayBuffer());
}
