// Converts between a stored value and the text in the editor, so that the bytes that were not edited stay.
// A text field has only line feeds, and JSON in one line is shown with a line for each member. Saving undoes both.

import { difference, inOneLine, pretty } from "./text.js";

const LINE_END = /\r\n?|\n/g;

/** The text that the user edits, for a value of valueOf(). */
export function toText({ kind, raw }) {
  if (kind === "binary") return "";
  const isSpread = kind === "json" && gapOf(raw) !== undefined;
  return (isSpread ? keepPadding(raw, pretty) : raw).replace(LINE_END, "\n");
}

/** The value to store for the `typed` text, which has the `kind` "json" or "text". `before` may be null. */
export function fromText(typed, kind, before) {
  if (!before || before.kind === "binary") return kind === "json" ? typed.trim() : typed;
  if (typed === toText(before)) return before.raw;
  if (kind === "text") return withLineEnds(typed, before.raw);

  // As in the API, white space around JSON is no part of it, unless this value has had some.
  const json = before.raw === before.raw.trim() ? typed.trim() : typed;
  const gap = before.kind === "json" ? gapOf(before.raw) : undefined;
  return withLineEnds(gap === undefined ? json : keepPadding(json, (core) => inOneLine(core, gap)), before.raw);
}

/** The space behind each comma and colon of an object or a list in one line. Undefined for any other layout. */
function gapOf(raw) {
  const json = raw.trim();
  return /^[[{]/.test(json) ? ["", " "].find((gap) => inOneLine(json, gap) === json) : undefined;
}

function keepPadding(text, change) {
  const [start, end] = [text.length - text.trimStart().length, text.trimEnd().length];
  return text.slice(0, start) + change(text.slice(start, end)) + text.slice(end);
}

/** A line that has stayed keeps its end, and a new line gets the end of the line before it. */
function withLineEnds(text, original) {
  if (!original.includes("\r")) return text;
  const ends = original.match(LINE_END);
  const parts = [];
  let passed = 0;
  for (const [sign, line] of difference(original.replace(LINE_END, "\n"), text)) {
    if (sign !== "+") passed++;
    if (sign !== "-") parts.push(line, ends[passed - 1] ?? ends.at(passed === 0 ? 0 : -1));
  }
  return parts.slice(0, -1).join("");
}
