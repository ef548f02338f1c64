// Says what a step of a lesson will do, with the names of the members: "Kill node-1".

import { isReached, leader, members } from "../shared/cluster.js";
import { millis } from "../shared/dom.js";

/** The name of the leader before the last fault, as the player of the lessons remembers it. */
let oldLeader = null;

/** What is done to a node. */
const NODE_DEEDS = ["kill", "stop", "start", "pause", "resume", "wipe", "isolate"];
const OTHER_DEEDS = {
  "delay-ms": (ms) => `delay all log entries by ${millis(ms)}`,
  heal: () => "heal all links",
  "workload-ack": (ack) => (ack === "none" ? "let the clients rest" : `let the clients write with ack=${ack}`),
  "other-cluster": (change) =>
    ({ start: "start a second cluster", end: "stop the second cluster" })[change] ?? `${change} the clusters`,
};

/** `acts` is the `do` of a step. */
export function describeActs(acts) {
  const cast = castNow();
  const nameOf = (node) => (node in cast ? (cast[node] ?? `the ${node}`) : node);
  const deeds = acts.map((act) => {
    const [[kind, what]] = Object.entries(act);
    const isOfNode = NODE_DEEDS.includes(kind);
    const deed = isOfNode && `${kind} ${nameOf(what)}`;
    if (isFault(act)) cast["old leader"] = cast.leader ?? cast["old leader"];
    return deed || (kind === "request" ? describeRequest(what, nameOf) : OTHER_DEEDS[kind](what));
  });
  const text = deeds.join(", then ");
  return text[0].toUpperCase() + text.slice(1);
}

/** To be called before the acts are done. */
export function noteLeader(acts) {
  if (acts.some(isFault)) oldLeader = leader()?.name ?? oldLeader;
}

function isFault(act) {
  if (act.request) return act.request.path.startsWith("/v1/lab/");
  return ["kill", "stop", "pause", "wipe", "isolate"].some((kind) => kind in act);
}

/** The members that play the parts of a lesson. */
function castNow() {
  const first = leader();
  const followers = members()
    .filter((node) => isReached(node) && node !== first)
    .map(({ name }) => name)
    .toSorted();
  return {
    leader: first?.name,
    "old leader": oldLeader,
    follower: followers[0],
    "other follower": followers[1],
    "dead node": members().find((node) => !isReached(node))?.name,
    "other cluster": "the second cluster",
  };
}

function describeRequest({ node, method, path, body }, nameOf) {
  const { pathname, searchParams } = new URL(path, location.origin);
  const place = nameOf(node);
  const [, key] = pathname.match(/^\/key\/(.+)/) ?? [];
  if (key && method === "GET") return `read ${key} at ${place}`;
  if (key && method === "DELETE") return `delete ${key}`;
  if (key) {
    const options = ["ack", "ttl"].filter((name) => searchParams.has(name));
    const how = options.map((name) => ` with ${name}=${searchParams.get(name)}`).join("");
    return `write ${key} = ${body.replace(/^"(.*)"$/, "$1")}${node === "leader" ? "" : ` at ${place}`}${how}`;
  }
  if (pathname === "/v1/leader") return `make ${searchParams.get("to")} the leader`;
  if (pathname === "/v1/lab/disk") return `let the disk of ${place} fail`;
  if (pathname === "/v1/lab/clock") return `set the clock of ${place} ${JSON.parse(body).aheadMs ? "ahead" : "right"}`;
  return `send ${method} ${pathname} to ${place}`;
}
