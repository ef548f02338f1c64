// The parts that every list of versions shows alike: when a change was made, by whom, and what it has replaced.

import { el, timestamp, visible } from "../shared/dom.js";
import { difference } from "./text.js";

/** Unchanged lines that are shown before and after a change. */
const CONTEXT = 2;
/** Longer values take too long to compare. */
const MAX_COMPARED = 200_000;

/** The time and the author of a row of /v1/history, as far as they are known. */
export function whenAndWho({ time, user, expired }) {
  return [
    time && el("time", { datetime: time }, timestamp(time)),
    // The element keeps a name in a right-to-left script from reordering the words around it.
    user !== undefined && el("span", { class: "author" }, "by ", el("bdi", {}, visible(user))),
    expired && el("span", { class: "author" }, "lease expired"),
  ];
}

/** An old and a new value, of which one may be missing. The old one is struck through. */
export function oldAndNew(from, to) {
  const both = from !== undefined && to !== undefined;
  return [
    from !== undefined && el("del", {}, visible(from)),
    both && " → ",
    to !== undefined && el("ins", {}, visible(to)),
  ];
}

/** The lines in which two values of valueOf() differ. `before` may be missing. */
export function compare(before, after, context = CONTEXT) {
  const isBinary = after.kind === "binary" || before?.kind === "binary";
  if (isBinary || after.shown.length + (before?.shown.length ?? 0) > MAX_COMPARED) {
    return el("p", { class: "quiet" }, "Not shown: the value is too long, or not text.");
  }
  const lines = before ? difference(before.shown, after.shown) : after.shown.split("\n").map((line) => ["+", line]);
  const isNear = (index) =>
    lines.slice(Math.max(0, index - context), index + context + 1).some(([sign]) => sign !== " ");
  const shown = lines.map((line, index) => (isNear(index) ? line : null));
  const names = { "+": "added", "-": "removed", " ": "same" };
  return el(
    "pre",
    { class: "diff", tabindex: 0 },
    shown.map((line, index) => {
      if (line) return el("span", { class: names[line[0]] }, `${line[0]} ${line[1]}\n`);
      // One mark for each run of lines that stayed the same.
      return shown[index - 1] || index === 0 ? el("span", { class: "same" }, "  …\n") : null;
    }),
  );
}
