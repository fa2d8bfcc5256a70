// Encodes text for a URL fragment, which browsers do not send to the server.

/** Compress `text` and encode it as base64url. */
export async function packed(text) {
  const bytes = await through(new CompressionStream("deflate-raw"), new TextEncoder().encode(text));
  return btoa(String.fromCharCode(...bytes)).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/** Reverse `packed`. A corrupt link yields a Python comment that reports the problem. */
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
