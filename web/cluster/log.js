// The members' logs, one below the other, with the same index in the same column (as in figure 6 of
// the Raft paper). Colour and number are the entry's term.
// A new leader overwrites entries that only the old leader had. Such entries stay visible for a while, struck
// out, because they show why a write must be committed.

import { isReached, leader, members } from "../shared/cluster.js";
import { bytes, el, number, reconcile, setAttribute, setText } from "../shared/dom.js";
import { entryOf, struckOut } from "./log-memory.js";

const MAX_COLUMNS = 24;
const MIN_COLUMN_PX = 36;
/** A column is one digit wider than its index, which keeps the indexes apart. */
const DIGIT_PX = 8;
const NAME_PX = 80;
/** Columns before the first entry that is struck out. A phone has only six in all. */
const BEFORE_CUT = 2;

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
    const struck = struckOut();
    const firstCut = Math.min(...struck.map(({ index }) => index));
    const last = Math.min(newest, Math.max(1, firstCut - BEFORE_CUT) + columns - 1);
    const losers = [...new Set(struck.map(({ name }) => name))].join(" and ");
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
  const struck = struckOut().filter(({ name }) => name === node.name);
  setAttribute(row, "class", isReached(node) ? "log-row" : "log-row away");
  setText(summary, `last entry ${number(lastLogIndex)}, committed up to ${number(commitIndex)}`);
  reconcile(
    cells,
    indexes,
    byPlace,
    () => el("span", {}, el("b"), el("s")),
    (cell, index) => {
      const lost = struck.findLast((entry) => entry.index === index);
      updateCell(cell, entryOf(node, index), { isThere: index <= lastLogIndex, isCommitted: index <= commitIndex }, lost);
    },
  );
  // A member that is far behind has nothing in these columns; its newest entry says where it is.
  setAttribute(cells, "data-behind", lastLogIndex < indexes[0] ? `at entry ${number(lastLogIndex)}` : null);
}

function updateCell(cell, entry, { isThere, isCommitted }, lost) {
  const [current, before] = cell.children;
  setText(before, lost ? lost.term : "");
  setAttribute(before, "class", lost ? `term-${lost.term % 6}` : null);
  if (!entry) {
    setText(current, isThere ? "?" : "");
    setAttribute(current, "class", isThere ? "entry unseen" : null);
    setAttribute(cell, "title", isThere ? "The member has an entry here, which this page has not seen" : null);
    return;
  }
  const [index, term, kind, size] = entry;
  setText(current, term);
  setAttribute(current, "class", `entry term-${term % 6} ${kind} ${isCommitted ? "committed" : "open"}`);
  const writes = size === undefined ? "writes" : `writes, ${bytes(size)}`;
  const holds = { blank: "first entry of a new leader", membership: "membership change" }[kind] ?? writes;
  setAttribute(
    cell,
    "title",
    `Entry ${index} of term ${term}: ${holds}, ${isCommitted ? "committed" : "not committed yet"}`,
  );
}
