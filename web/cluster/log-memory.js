// What the page knows of the members' logs. A member reports only its last entries, each as [index, term, kind, bytes].
// Committed entries are the same on all members, and those of one term follow each other. So the first and the last
// index of each term are enough to remember them, however long the page is open.

import { on } from "../shared/cluster.js";
import { now } from "../shared/time.js";

/** Long enough to notice the entries that are struck out. Meanwhile the picture shows no newer ones. */
const STRUCK_STAYS_MS = 60_000;

/** By term: {first, last}, the indexes between which the page has seen committed entries. */
const spans = new Map();
/** By index: the few committed entries that are no writes. */
const landmarks = new Map();
/** By the member's name: the entries that it has not committed, by index. */
const uncommitted = new Map();
/** The entries that a new leader has overwritten: {name, index, term, at}. */
let struck = [];
let isHeld = false;

on("node", (node) => {
  const { name, says } = node;
  says.log.filter(([index]) => index <= says.commitIndex).forEach(noteCommitted);

  if (!uncommitted.has(name)) uncommitted.set(name, new Map());
  const open = uncommitted.get(name);
  for (const [index, term] of open.values()) {
    const isGone = index > says.lastLogIndex || (entryOf(node, index)?.[1] ?? term) !== term;
    // Only a later term overwrites an entry, and never a committed one. Others go when a member is wiped.
    if (isGone && term < says.term && committedEntry(index)?.[1] !== term) strike(name, index, term);
    if (isGone || index <= says.commitIndex) open.delete(index);
  }
  for (const entry of says.log) if (entry[0] > says.commitIndex) open.set(entry[0], entry);
});

on("reset", forget);

function forget() {
  for (const memory of [spans, landmarks, uncommitted]) memory.clear();
  struck = [];
}

function noteCommitted(entry) {
  const [index, term, kind] = entry;
  // Another cluster has started at the same address.
  if ((committedEntry(index)?.[1] ?? term) !== term) forget();
  const { first = index, last = index } = spans.get(term) ?? {};
  spans.set(term, { first: Math.min(first, index), last: Math.max(last, index) });
  if (kind === "blank" || kind === "membership") landmarks.set(index, entry);
}

function committedEntry(index) {
  for (const [term, { first, last }] of spans) {
    if (first <= index && index <= last) return landmarks.get(index) ?? [index, term, "writes"];
  }
  return undefined;
}

/** A member's entry, if the page knows it. An old one has no size. */
export function entryOf({ name, says }, index) {
  const told = says.log.find((entry) => entry[0] === index);
  return told ?? (index <= says.commitIndex ? committedEntry(index) : uncommitted.get(name)?.get(index));
}

function strike(name, index, term) {
  // The picture has room for one place in the log, so the losses of an earlier term give way.
  struck = [...struckOut().filter((other) => other.term >= term), { name, index, term, at: now() }];
}

/** The entries that a new leader has overwritten a moment ago. */
export function struckOut() {
  return struck.filter(({ at }) => isHeld || now() - at < STRUCK_STAYS_MS);
}

/** Forgets what is struck out. With `hold`, what is struck out next stays until the next call. */
export function clearStruckOut({ hold }) {
  struck = [];
  isHeld = hold;
}
