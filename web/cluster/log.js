// The members' logs, one below the other, with the same index in the same column (as in figure 6 of
// the Raft paper). Colour and number are the entry's term.
// A new leader overwrites entries that only the old leader had. Such entries stay visible for a while, struck
// out, because they show why a write must be committed.

import { isReached, leader, members, on } from "../shared/cluster.js";
import { bytes, el, number, reconcile, setAttribute, setText } from "../shared/dom.js";
import { now } from "../shared/time.js";

const MAX_COLUMNS = 24;
const MIN_COLUMN_PX = 36;
/** A column is one digit wider than its index, which keeps the indexes apart. */
const DIGIT_PX = 8;
const NAME_PX = 80;
/** Long enough to read the question of a lesson, and to answer it. */
const CUT_STAYS_MS = 60_000;
/** Columns before the first entry that is struck out. */
const BEFORE_CUT = 4;
/** Entries of a member that the page remembers: members send only the last ones. */
const REMEMBERED = 600;

/** By the member's name: its entries by index, and those that are struck out. */
const logs = new Map();
const cut = new Map();
/** The entries that some member has reported as committed, by index. */
const committed = new Map();

on("node", ({ name, says }) => {
  if (!logs.has(name)) logs.set(name, new Map());
  const known = logs.get(name);
  const told = new Map(says.log.map((entry) => [entry[0], entry]));
  for (const [index, entry] of told) if (index <= says.commitIndex) committed.set(index, entry);
  // A member that catches up may skip past its overwritten entries between two reports. But whatever it has
  // committed is what the others have committed.
  const current = (index) => told.get(index) ?? (index <= says.commitIndex ? committed.get(index) : undefined);
  const gone = [...known.values()].filter(
    ([index, term]) => index > says.lastLogIndex || (current(index)?.[1] ?? term) !== term,
  );
  // Only a later term overwrites an entry, and never a committed one. Others go when a member is wiped.
  const overwritten = gone.filter(([index, term]) => term < says.term && committed.get(index)?.[1] !== term);
  for (const [index] of gone) known.delete(index);
  for (const [index] of gone) if (index <= says.lastLogIndex) known.set(index, current(index));
  for (const [index, entry] of told) known.set(index, entry);
  // The columns stay at the entries that are struck out, so their neighbours must stay, too.
  if (members().every((member) => struckOut(member.name).length === 0)) [known, committed].forEach(forgetOldest);
  const until = now() + CUT_STAYS_MS;
  cut.set(name, [...struckOut(name), ...overwritten.map(([index, term]) => ({ index, term, until }))]);
});

function forgetOldest(entries) {
  while (entries.size > REMEMBERED) entries.delete(entries.keys().next().value);
}

on("reset", () => [logs, cut, committed].forEach((memory) => memory.clear()));

/** The entries that a new leader has overwritten a moment ago. */
function struckOut(name) {
  return (cut.get(name) ?? []).filter(({ until }) => until > now());
}

export function makeLog() {
  const head = el("div", { class: "log-row log-head", "aria-hidden": "true" });
  const rows = el("div");
  const held = el("p", { class: "quiet", role: "status" });
  const element = el("div", { class: "log" }, head, rows, held);
  const update = () => {
    const all = members().filter(({ says }) => says);
    const newest = Math.max(
      1,
      ...all
        .filter(isReached)
        .filter(isCounted)
        .map(({ says }) => says.lastLogIndex),
    );
    const columnPx = Math.max(MIN_COLUMN_PX, (String(newest).length + 1) * DIGIT_PX);
    element.style.setProperty("--column", `${columnPx}px`);
    const fitting = Math.max(4, Math.floor((element.clientWidth - NAME_PX) / columnPx));
    const columns = Math.min(MAX_COLUMNS, fitting, newest);
    // Without this, new entries would hide the lost ones within a second.
    const struck = all.filter(({ name }) => struckOut(name).length > 0);
    const firstCut = Math.min(...struck.flatMap(({ name }) => struckOut(name).map(({ index }) => index)));
    const last = Math.min(newest, firstCut + columns - 1 - BEFORE_CUT);
    const losers = struck.map(({ name }) => name).join(" and ");
    setText(held, losers && `A new leader overwrote entries of ${losers}, from entry ${number(firstCut)} on.`);
    const indexes = Array.from({ length: columns }, (_, column) => last - columns + 1 + column);
    // Cells are kept by place, not by index: under load every index is new each time.
    reconcile(head, ["", ...indexes], byPlace, () => el("span"), setText);
    reconcile(
      rows,
      all,
      ({ name }) => name,
      makeRow,
      (row, node) => updateRow(row, node, indexes),
    );
  };
  return { element, update };
}

/**
 * Whether a member's last entry may be the last column. Within a term, no member has more entries than the
 * leader: under load, the report of a follower is only newer. More entries of another term will be overwritten.
 */
function isCounted(node) {
  const first = leader();
  return !first || node === first || node.says.log.at(-1)?.[1] !== first.says.term;
}

function byPlace(_, place) {
  return place;
}

function makeRow({ name }) {
  const cells = el("span", { class: "log-cells", "aria-hidden": "true" });
  return el(
    "div",
    { class: "log-row" },
    el("span", { class: "log-name" }, name),
    cells,
    el("span", { class: "hidden" }),
  );
}

function updateRow(row, node, indexes) {
  const { commitIndex, lastLogIndex } = node.says;
  const [, cells, summary] = row.children;
  const entries = logs.get(node.name);
  const struck = struckOut(node.name);
  setAttribute(row, "class", isReached(node) ? "log-row" : "log-row away");
  setText(summary, `last entry ${number(lastLogIndex)}, committed up to ${number(commitIndex)}`);
  reconcile(
    cells,
    indexes,
    byPlace,
    () => el("span", {}, el("b"), el("s")),
    (cell, index) => {
      const lost = struck.findLast((entry) => entry.index === index);
      updateCell(cell, entries.get(index), index <= commitIndex, lost);
    },
  );
  // A member that is far behind has nothing in these columns; its newest entry says where it is.
  setAttribute(cells, "data-behind", lastLogIndex < indexes[0] ? `at entry ${number(lastLogIndex)}` : null);
}

function updateCell(cell, entry, isCommitted, lost) {
  const [current, before] = cell.children;
  setText(before, lost ? lost.term : "");
  setAttribute(before, "class", lost ? `term-${lost.term % 6}` : null);
  if (!entry) {
    setText(current, "");
    setAttribute(current, "class", null);
    setAttribute(cell, "title", null);
    return;
  }
  const [index, term, kind, size] = entry;
  setText(current, term);
  setAttribute(current, "class", `entry term-${term % 6} ${kind} ${isCommitted ? "committed" : "open"}`);
  const holds =
    { blank: "first entry of a new leader", membership: "membership change" }[kind] ?? `writes, ${bytes(size)}`;
  setAttribute(
    cell,
    "title",
    `Entry ${index} of term ${term}: ${holds}, ${isCommitted ? "committed" : "not committed yet"}`,
  );
}
