// The events of all members in the last minute.

import { now } from "../shared/time.js";

const KEPT_MS = 60_000;

/** {at, line}, oldest first. `line` is JSON. */
const events = [];

/** `text` is the event's data, as it came. */
export function keep(url, event, text) {
  const at = Math.round(now());
  events.push({ at, line: `{"at":${at},"url":${JSON.stringify(url)},"event":"${event}","data":${text}}` });
  while (events[0].at < at - KEPT_MS) events.shift();
}

export function recorded() {
  return events.map(({ line }) => line).join("\n");
}
