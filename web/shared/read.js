// Reads keys and locks for the screen. Such a read shows every acknowledged write, or else says that it may not: in an
// outage, an operator needs the data most.

import { member, on } from "./cluster.js";
import { el, setText } from "./dom.js";
import { homeName } from "./feed.js";
import { ask } from "./http.js";

/** The statuses with which a member says that no quorum has confirmed a read. */
const UNCONFIRMED = [503, 504];

/** A function for each linearizable read that is on its way. */
const waiting = new Set();
on("node", () => waiting.forEach((check) => check()));

/**
 * Resolves to the reply of ask(), with the `path` that has produced it, and a `warning` if the member's own data stands
 * in for a linearizable read. The `parameters` may ask for another consistency.
 */
export async function read(node, route, parameters, options) {
  const { consistency = "linearizable" } = parameters;
  const askFor = async (level) => {
    const path = `${route}?${new URLSearchParams({ ...parameters, consistency: level })}`;
    return { ...(await ask(node, path, options)), path, warning: "" };
  };
  if (consistency !== "linearizable") return askFor(consistency);

  if (!isLeaderless(node)) {
    const reply = await unlessLeaderless(node, askFor(consistency));
    if (reply && !UNCONFIRMED.includes(reply.status)) return reply;
  }
  // Unlike "local", this also works after a restart without a leader.
  const reply = await askFor("stale");
  if (!hasResult(reply)) return reply;
  const cause = isLeaderless(node) ? "has no leader" : "cannot confirm this read";
  return { ...reply, warning: `${memberBehind(node).name} ${cause}. This is its own data, which may be old.` };
}

/** Resolves to null as soon as the member reports no leader. It would wait for an election before it refuses. */
function unlessLeaderless(node, request) {
  return new Promise((resolve, reject) => {
    const check = () => isLeaderless(node) && resolve(null);
    waiting.add(check);
    request.then(resolve, reject).finally(() => waiting.delete(check));
  });
}

/** A new page asks its origin, and learns only later which member that is. */
function memberBehind(node) {
  return member(node.name) ?? member(homeName()) ?? node;
}

/** Whether the reply says something about the data, be it that a key is unchanged or missing. */
export function hasResult({ ok, status }) {
  return ok || status === 304 || status === 404;
}

/** False for a member that the page has not heard yet. */
export function isLeaderless(node) {
  const { says } = memberBehind(node);
  return Boolean(says) && !says.leaderId;
}

/** The parameters of a read that goes on from a known revision. It is at least as new, and needs no quorum. */
export function atLeast(revision) {
  return { consistency: "stale", min_revision: revision };
}

/** The place of a `warning`, beside its data. */
export function makeWarning() {
  const element = el("p", { class: "notice", role: "status", hidden: true });
  return {
    element,
    isShown: () => !element.hidden,
    show(text = "") {
      setText(element, text);
      element.hidden = !text;
    },
  };
}
