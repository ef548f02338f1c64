// The members of the cluster, and changes of the membership.

import { showMember } from "../overview/details.js";
import { actionButton, group, perform } from "../shared/action.js";
import { absenceOf, anyMember, isReached, leader, members, reached, roleOf } from "../shared/cluster.js";
import { reportErrors } from "../shared/dialog.js";
import { el, reconcile, scrollTable, setText } from "../shared/dom.js";
import { downSince } from "../shared/health.js";
import { ask, expectOk } from "../shared/http.js";
import { showJoinCommand } from "./join.js";

const NO_LEADER =
  'Without a leader, the membership cannot change. Start the missing members, or use "bellwether recover" if their ' +
  "data is lost for good.";

const knowsLeader = () => reached().some(({ says }) => says.leaderId);

export function makeMembers() {
  const body = el("tbody");
  const columns = ["Member", "Role", "Version", "Address", "Actions"].map((name) => el("th", { scope: "col" }, name));
  const addition = el(
    "div",
    { class: "buttons for-root" },
    actionButton("Add a member…", () => add()),
  );
  const outage = el("p", { class: "warning" }, NO_LEADER);
  const element = group(
    "Members",
    "Writes need a majority of the voters. Three voters tolerate the loss of one, five the loss of two.",
    scrollTable("Members", "members", el("tr", {}, columns), body),
    addition,
    outage,
  );
  const update = () => {
    reconcile(body, members(), ({ name, memberId }) => `${name} ${memberId}`, makeRow, updateRow);
    addition.hidden = !knowsLeader();
    outage.hidden = knowsLeader() || reached().length === 0;
  };
  return { element, update };
}

/** A dialog acts on the member's id, because a new member may take the name while the dialog is open. */
function makeRow({ name, memberId: id }) {
  const buttons = [
    actionButton("Start…", () => reportErrors(() => explainStart(id))),
    actionButton("Make leader…", () => lead(name)),
    actionButton("Promote…", () => promote(name, id)),
    actionButton("Replace…", () => add({ name, id })),
    actionButton("Remove…", () => remove(name, id), "danger"),
  ];
  return el(
    "tr",
    {},
    el("th", { scope: "row" }, actionButton(name, () => showMember(name), "link")),
    el("td"),
    el("td"),
    el("td", {}, el("code")),
    el("td", {}, el("div", { class: "buttons for-root" }, buttons)),
  );
}

function updateRow(row, node) {
  const [, role, version, address, actions] = row.children;
  const [start, makeLeader, letVote, ...removals] = actions.firstChild.children;
  const known = (leader() ?? anyMember())?.says.members.find(({ nodeId }) => nodeId === node.name);
  const state = isReached(node) ? roleOf(node) : node.started ? absenceOf(node) : "not started";
  const since = state === "unreachable" && downSince(node.name);
  setText(role, [!node.voter && state !== "learner" && "learner", state, since].filter(Boolean).join(", "));
  // While the page hears no member, the last known version stays.
  if (known) setText(version, known.version ?? "–");
  setText(address.firstChild, node.url);
  makeLeader.hidden = !node.voter || leader() === node || ["unreachable", "unknown"].includes(state);
  start.hidden = node.started;
  letVote.hidden = node.voter || !node.started;
  actions.firstChild.hidden = !knowsLeader();
  // That this page cannot hear a member is no reason to remove it, unless the leader misses it too.
  const isStateKnown = isReached(node) || (leader() !== null && absenceOf(node) === "unreachable");
  for (const button of removals) button.hidden = !isStateKnown;
}

async function explainStart(id) {
  const { json } = expectOk(await ask(anyMember(), "/v1/members"), "Cannot list the members");
  await showJoinCommand(json.members, id);
}

function lead(name) {
  return perform(
    {
      title: `Transfer the leadership to ${name}?`,
      text: "Writes wait for a few milliseconds. No write is lost.",
      button: "Transfer",
    },
    // Only the leader can transfer the leadership.
    () => ({ node: leader() ?? anyMember(), path: `/v1/leader?to=${encodeURIComponent(name)}`, method: "POST" }),
    ({ leaderId }) => `${leaderId} leads.`,
  );
}

function promote(name, id) {
  return perform(
    {
      title: `Make ${name} a voter?`,
      text: "Each write then needs a majority that counts this member, too.",
      button: "Promote",
    },
    () => ({ path: `/v1/members/${id}?voter=true`, method: "PUT" }),
    () => `${name} is a voter now.`,
  );
}

function remove(name, id) {
  return perform(
    {
      title: `Remove ${name} permanently?`,
      text: [
        "Its process ends, and its data can no longer be used. To bring the machine back, add it as a new member.",
        "The request is refused if too few of the other members answer.",
      ],
      button: `Remove ${name}`,
      danger: true,
    },
    () => ({ path: `/v1/members/${id}`, method: "DELETE" }),
    () => `${name} was removed.`,
  );
}

/** With `old`, a member as {name, id}, the new member replaces that one as soon as it has all data. */
function add(old) {
  const replaces = old?.name;
  const learner = {
    name: "learner",
    label: "Keep it a learner until it is promoted",
    type: "checkbox",
  };
  return perform(
    {
      title: replaces ? `Replace ${replaces}` : "Add a member",
      text: [
        `The new member first copies the data. Then it ${replaces ? `replaces ${replaces}` : "becomes a voter"}.`,
        "A member that was removed before needs an empty data directory.",
      ],
      button: replaces ? "Replace" : "Add",
      fields: [
        { name: "url", label: "URL of the new member", type: "url", placeholder: "http://node-4:4000" },
        ...(replaces ? [] : [learner]),
      ],
    },
    ({ url, learner: staysLearner }) => {
      const query = new URLSearchParams({ url, ...(staysLearner && { learner: true }), ...(old && { replaces: old.id }) });
      return { path: `/v1/members?${query}`, method: "POST" };
    },
    ({ members: all, memberId }) => void showJoinCommand(all, memberId, old?.id),
  );
}
