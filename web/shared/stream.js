// Follows one member's event stream for as long as the page is open.
// EventSource cannot send a login, so the stream is read by fetch.

import { authorization, logIn } from "./http.js";

const RETRY_MS = 1000;
/** A stream has an event every second. After this time without one, the connection is broken. */
const SILENCE_MS = 10_000;

/** Calls `onEvent(name, data, text)` for each event, and `onEnd()` whenever the stream breaks. */
export function follow(base, onEvent, onEnd) {
  let stopped = false;
  let connection = null;

  const run = async () => {
    while (!stopped) {
      connection = new AbortController();
      const status = await read(base, connection, onEvent).catch(() => 0);
      if (stopped) return;
      onEnd();
      if (status === 401) await logIn({ url: base, isDirect: true });
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  };
  run();

  return () => {
    stopped = true;
    connection?.abort();
  };
}

async function read(base, connection, onEvent) {
  let alarm = setTimeout(() => connection.abort(), SILENCE_MS);
  try {
    const response = await fetch(`${base}/v1/events`, {
      headers: authorization(),
      cache: "no-store",
      credentials: "omit",
      signal: connection.signal,
    });
    if (!response.ok) return response.status;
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
  } finally {
    clearTimeout(alarm);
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
  if (text) onEvent(name, JSON.parse(text), text);
}
