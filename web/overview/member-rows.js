// One row for each member. Its role comes from its events, and everything else from the diagnosis.

import { absenceOf, isReached, members, roleOf } from "../shared/cluster.js";
import { bytes, duration, el, millis, number } from "../shared/dom.js";
import { downSince } from "../shared/health.js";
import { showMember } from "./details.js";
import { makeTable } from "./table.js";

export function makeMemberRows() {
  const table = makeTable("Members", {
    Member: "",
    Status: "long",
    Role: "",
    Version: "",
    Uptime: "figure",
    "Entries behind": "figure",
    "Round trip": "figure",
    Data: "figure",
    Size: "figure",
    "Free disk": "figure",
    Memory: "figure",
  });
  const element = el(
    "section",
    { class: "panel member-rows" },
    el(
      "div",
      { class: "title-row" },
      el("h2", {}, "Members"),
      el("a", { href: "#cluster" }, "Watch replication, elections and the Raft log"),
    ),
    table.element,
  );
  return { element, show: (report) => table.show(members().map((node) => rowOf(node, report))) };
}

function rowOf(node, { facts, findings }) {
  const own = facts.find(({ memberId }) => memberId === node.memberId);
  // Lag and round trip are the leader's measurements. During a partition, two members may claim to lead.
  const [leader] = facts.filter(({ nodeId, leaderId }) => nodeId === leaderId).toSorted((a, b) => b.term - a.term);
  const seen = leader?.members.find(({ memberId }) => memberId === node.memberId);
  const measured = seen?.silent || own === leader ? null : seen;
  const finding = findings.find(({ nodes, severity }) => severity !== "note" && nodes.includes(node.name));
  const [status, tone] = statusOf(node, own, finding);
  return {
    tone,
    open: () => showMember(node.name),
    cells: [
      node.name,
      status,
      isReached(node) ? roleOf(node) : node.voter ? "voter" : "learner",
      own?.version ?? seen?.version ?? "–",
      duration(own?.uptimeSeconds),
      number(measured?.lagEntries),
      millis(measured?.roundTripMs),
      bytes(own?.storeBytes),
      bytes(own?.diskBytes),
      bytes(own?.freeDiskBytes),
      bytes(own?.residentBytes),
    ],
  };
}

/** Returns the text and its tone. Only the diagnosis can make a row red. */
function statusOf(node, facts, finding) {
  const tone = finding && `is-${finding.severity}`;
  if (!node.started) return ["not started", tone];
  if (!facts && !isReached(node)) return [downSince(node.name) ?? absenceOf(node), tone];
  if (facts?.notReady) return [`not ready: ${facts.notReady}`, tone ?? "is-warning"];
  if (finding) return [finding.cause.replaceAll("-", " "), tone];
  return facts ? ["ready", "is-ready"] : ["running", null];
}
