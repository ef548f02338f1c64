// The table with the state of each member, in one column each, so that users can compare them.

import { absenceOf, isReached, leader, members, roleOf } from "../shared/cluster.js";
import { el, millis, number, reconcile, scrollTable, setAttribute, setText } from "../shared/dom.js";
import { now } from "../shared/time.js";
import { explained } from "../shared/words.js";

/** A follower that is this many entries behind is marked. */
const FAR_BEHIND = 1000;

const ROWS = [
  {
    label: "Role",
    show: roleOf,
    style: ({ says }) => `role ${says.role}`,
    away: absenceOf,
  },
  { label: "Term", show: ({ says }) => says.term, style: ({ says }) => `term term-${says.term % 6}` },
  { label: "Follows", show: follows },
  { label: "Last entry", hint: "The newest entry in the log", show: index("lastLogIndex") },
  { label: "Committed", hint: "Entries that no later leader can lose", show: index("commitIndex") },
  { label: "Applied", hint: "Entries that reads show", show: index("appliedIndex") },
  { label: "Behind", hint: "Entries of the leader that are missing", show: behind, style: behindStyle },
  {
    label: "Disk sync",
    hint: "The 99th percentile of the last second",
    show: ({ says }) => millis(says.fsyncMs?.p99),
  },
  {
    label: "Contact",
    hint: "The last answer of a majority to the leader, or the last message of the leader",
    show: contact,
    away: lastHeard,
  },
  {
    label: "Ready",
    show: ({ says }) => says.notReady ?? "yes",
    style: ({ says }) => (says.notReady ? "warning" : ""),
    away: () => "–",
  },
];

export function makeViews() {
  const head = el("tr");
  const body = el("tbody");
  const element = scrollTable("State of each member", "views", head, body);
  const update = () => {
    const all = members();
    const corner = { name: "" };
    reconcile(
      head,
      [corner, ...all],
      ({ name }) => name,
      makeHead,
      (cell, node) => {
        if (node !== corner) setAttribute(cell, "class", isReached(node) ? "" : "away");
      },
    );
    reconcile(
      body,
      ROWS,
      ({ label }) => label,
      makeRow,
      (row, column) => {
        const cells = [corner, ...all];
        reconcile(
          row,
          cells,
          ({ name }) => name,
          () => el("td", {}, el("span")),
          (cell, node) => {
            if (node !== corner) fillCell(cell, node, column);
          },
        );
      },
    );
  };
  return { element, update };
}

function makeHead({ name }) {
  return name ? el("th", { scope: "col" }, name) : el("td");
}

function makeRow({ label, hint }) {
  const head = el("th", { scope: "row", title: hint ?? null }, explained(label));
  // The key of the corner's column keeps this cell in the row.
  head.reconcileKey = "";
  return el("tr", {}, head);
}

function fillCell(cell, node, { show, style, away = show }) {
  const isHere = isReached(node);
  setAttribute(cell, "class", isHere ? "" : "away");
  // The last known state stays visible when a member is unreachable.
  setText(cell.firstChild, isHere ? show(node) : node.says || away === absenceOf ? away(node) : "–");
  setAttribute(cell.firstChild, "class", (isHere && style?.(node)) || "");
}

/**
 * Members report at different moments, so a follower's report may be newer than the leader's. The table then shows
 * the leader's index, which the follower has passed: otherwise it would seem to be ahead of its leader.
 */
function index(field) {
  return ({ says }) => {
    const first = leader()?.says;
    const isFollowing = first?.nodeId === says.leaderId && first?.term === says.term;
    return number(isFollowing ? Math.min(says[field], first[field]) : says[field]);
  };
}

function follows({ name, says }) {
  if (says.role === "leader" || says.elected) return "–";
  return says.leaderId && says.leaderId !== name ? says.leaderId : "no leader";
}

/**
 * The lag that the leader reports. The difference between the reports of two members would include the time
 * between these reports.
 */
function entriesBehind({ name, says }) {
  const first = leader();
  if (!first) return null;
  const seen = first.says.members.find(({ nodeId }) => nodeId === name);
  const matched = seen?.matchIndex ?? says.lastLogIndex;
  return Math.max(0, first.says.lastLogIndex - matched);
}

function behind(node) {
  if (node.says.role === "leader") return "–";
  const entries = entriesBehind(node);
  return entries === null ? "–" : number(entries);
}

function behindStyle(node) {
  return node.says.role !== "leader" && entriesBehind(node) > FAR_BEHIND ? "warning" : "";
}

function contact({ says }) {
  const [who, ms] =
    says.role === "leader" || says.elected ? ["majority", says.quorumAckMs] : ["leader", says.leaderHeardMs];
  return ms === null || ms === undefined ? "none" : `${who}, ${millis(ms)} ago`;
}

function lastHeard(node) {
  return `not heard here for ${Math.round((now() - node.heardAt) / 1000)} s`;
}
