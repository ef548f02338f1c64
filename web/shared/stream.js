// Reads one stream of server-sent events. EventSource cannot send a login, so the stream is read by fetch.

import { authorization, statusOf } from "./http.js";

/** A stream has an event every second. After this time without one, the connection is broken. */
const SILENCE_MS = 10_000;

/**
 * Calls `onEvent(name, data)` for each event until the stream ends or `connection`, an AbortController, is aborted.
 * Resolves to the status of the reply, which is 0 if the connection broke.
 */
export async function readStream(url, connection, onEvent) {
  let alarm = setTimeout(() => connection.abort(), SILENCE_MS);
  try {
    const response = await fetch(url, {
      headers: authorization(url),
      cache: "no-store",
      signal: connection.signal,
    });
    if (!response.ok) return statusOf(response);

    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (;;) {
      const { value, done } = await reader.read();
      if (done) return response.status;
      clearTimeout(alarm);
      alarm = setTimeout(() => connection.abort(), SILENCE_MS);
      const blocks = (rest + value).split("\n\n");
      rest = blocks.pop();
      for (const block of blocks) deliver(block, onEvent);
    }
  } catch {
    return 0;
  } finally {
    clearTimeout(alarm);
    // After an error in `onEvent`, the connection is still open.
    connection.abort();
  }
}

function deliver(block, onEvent) {
  let name = "message";
  const data = [];
  for (const line of block.split("\n")) {
    if (line.startsWith("event:")) name = line.slice(6).trim();
    else if (line.startsWith("data:")) data.push(line.slice(5));
  }
  // A block without data is a comment that keeps the connection open.
  const text = data.join("\n");
  if (text) onEvent(name, JSON.parse(text));
}
