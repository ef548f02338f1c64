// Reads keys and locks for the screen. Such a read shows every acknowledged write, or else says that it may not: in an
// outage, an operator needs the data most.

import { el, setText } from "./dom.js";
import { ask } from "./http.js";

/** The statuses with which a member says that no quorum has confirmed a read. */
const UNCONFIRMED = [503, 504];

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
    const reply = await askFor(consistency);
    if (!UNCONFIRMED.includes(reply.status)) return reply;
  }
  // Unlike "local", this also works after a restart without a leader.
  const reply = await askFor("stale");
  if (!hasResult(reply)) return reply;
  const cause = isLeaderless(node) ? "has no leader" : "cannot confirm this read";
  return { ...reply, warning: `${node.name} ${cause}. This is its own data, which may be old.` };
}

/** Whether the reply says something about the data, be it that a key is unchanged or missing. */
export function hasResult({ ok, status }) {
  return ok || status === 304 || status === 404;
}

/** False for a member that the page has not heard yet. */
export function isLeaderless(node) {
  return Boolean(node.says) && !node.says.leaderId;
}

/** The parameters of a read that goes on from a known revision. It is at least as new, and needs no quorum. */
export function atLeast(revision) {
  return { consistency: "stale", min_revision: revision };
}

/** The place of a `warning`, beside its data. */
export function makeWarning() {
  const element = el("p", { class: "notice stale", role: "status", hidden: true });
  return {
    element,
    isShown: () => !element.hidden,
    show(text = "") {
      setText(element, text);
      element.hidden = !text;
    },
  };
}
