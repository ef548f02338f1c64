// Turns the state of a student's cluster into the events that our own members send, so that the same picture shows both.

import { startRecorded } from "../shared/cluster.js";

/** The picture's listeners, by the URL of the node. */
const listeners = new Map();

export function feed({ nodes, messages }) {
  if (listeners.size === 0) {
    const listen = (url, onEvent, onEnd) => {
      listeners.set(url, { onEvent, onEnd });
      return () => {};
    };
    startRecorded(
      nodes.map(({ url }) => url),
      listen,
    );
  }

  const members = nodes.map(({ name, url }) => ({ nodeId: name, memberId: name, url, voter: true, answeredMs: null }));
  for (const { name, url, process, role, term, leaderId } of nodes) {
    const says = { nodeId: name, memberId: name, role, term, leaderId, members, appliedIndex: 0, leaderHeardMs: null };
    listeners.get(url).onEvent("node", { ...says, role: role ?? "follower", term: term ?? 0 });
    if (process !== "running") listeners.get(url).onEnd();
  }

  for (const { from, to, kind, reply } of messages.filter((message) => nodes[message.from].process === "running")) {
    const { onEvent } = listeners.get(nodes[from].url);
    const [other, pre] = [nodes[to].name, kind === "prevote"];
    if (!pre && kind !== "vote") onEvent("messages", [{ to: other, kind, count: 1 }]);
    else {
      onEvent("asked", { to: other, pre });
      if (/true|false/.test(reply)) onEvent("vote", { from: other, pre, granted: reply.includes("true") });
    }
  }
}
