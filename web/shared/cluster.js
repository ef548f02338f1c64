// The state of the cluster, as each member reports it.
// The page follows the events of each member (feed.js). It never merges their reports: if two members disagree,
// both views stay visible.

import { keep } from "../replay/recorder.js";
import { follow, homeName, homeNotReady, listen, originStatus, seesRealAddresses } from "./feed.js";
import { isPaused, watchTabs } from "./tabs.js";
import { now } from "./time.js";

/** A member that sends nothing for this long is unreachable: it sends its state every second. */
const SILENT_AFTER_MS = 2500;

/** A stream that is opened again repeats up to 100 events. */
const REMEMBERED = 200;

/** A leader and its followers hear each other many times in this span. */
const CONTACT_MS = 3000;

/** A member may go on for this long after its last event without the page having missed one. */
const BETWEEN_EVENTS_MS = 1000;

/** Members by name. A new one has no name until it has started; its id stands in. */
const nodes = new Map();
/** Functions to call, by the name of the event. */
const listeners = { node: [], messages: [], asked: [], vote: [], told: [], change: [], reset: [], jump: [] };
/** The source of the events: the members themselves, or a recording. */
let source = follow;

export function on(event, listener) {
  listeners[event].push(listener);
}

function emit(event, ...details) {
  for (const listener of listeners[event]) listener(...details);
}

/** All members, in the order of their names. */
export function members() {
  return [...nodes.values()].sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
}

export function member(name) {
  return nodes.get(name);
}

/** Whether the page hears this member now. */
export function isReached(node) {
  return Boolean(node?.says) && node.isOpen && now() - node.heardAt < SILENT_AFTER_MS;
}

/** All members that the page hears now. */
export function reached() {
  return members().filter(isReached);
}

/** Whether the members run in the lab. */
export function isLab() {
  return members().some((node) => node.says?.lab);
}

/** Whether the cluster hears a member that this page does not. */
export function isOutOfSight(node) {
  if (isReached(node)) return false;
  // A student who kills a member must see it at once, so in the lab only a later contact counts.
  const since = isLab() ? node.heardAt + BETWEEN_EVENTS_MS : -Infinity;
  return reached().some(({ says, heardAt }) => {
    const seen = says.role === "leader" && says.members.find(({ memberId }) => memberId === node.memberId);
    if (seen ? seen.unreachable : says.leaderId !== node.name) return false;
    const agoMs = seen ? seen.answeredMs : says.leaderHeardMs;
    return agoMs !== null && agoMs < CONTACT_MS && heardAt - agoMs > since;
  });
}

/** What is known of a member that the page does not hear: "running", "unreachable" or "unknown". */
export function absenceOf(node) {
  if (isOutOfSight(node)) return "running";
  // Only a leader keeps in touch with all members, so nobody can tell while a working leader is out of sight.
  const hasHiddenLeader =
    !leader() && reached().some(({ says }) => nodes.has(says.leaderId) && isOutOfSight(member(says.leaderId)));
  return hasHiddenLeader || contactProblem() ? "unknown" : "unreachable";
}

/** Why the page hears no member at all, as {title, detail}. Null if it hears one, or plays a recording. */
export function contactProblem() {
  if (source !== follow || reached().length > 0) return null;
  if (isPaused()) return { title: "Paused", detail: "Other tabs use this browser's connections. Click to continue." };
  const status = originStatus();
  if (status === null || (status === 200 && nodes.size === 0)) {
    return { title: "Connecting", detail: "Waiting for the first reply." };
  }
  if (status === 401) return { title: "Log in to see the cluster", detail: "This cluster requires authentication." };

  const retry = "The page keeps trying.";
  if (status === 503 && homeNotReady()) {
    return { title: `${homeName()} is not ready`, detail: `It reports: ${homeNotReady()}. ${retry}` };
  }
  if (status !== 0 && status !== 200) {
    return {
      title: `${location.host} answers with status ${status}`,
      detail: `The cluster's state is unknown. ${retry}`,
    };
  }
  const others = seesRealAddresses()
    ? "This page reaches no other member either, so the cluster's state is unknown."
    : "It is this page's only address, so the cluster's state is unknown. Check the tunnel and the member behind it.";
  return { title: `${location.host} does not answer`, detail: `${others} ${retry}` };
}

/** The role of a member in words. */
export function roleOf({ says, voter }) {
  if (!voter) return "learner";
  if (!says.elected || says.role === "leader") return says.role;
  // A new leader waits for its first answers. Later, it has lost its majority.
  return says.quorumAckMs === null ? "leader" : "leader without a majority";
}

/** The member that reports itself as the leader. If several do, the one with the newest term. */
export function leader() {
  const leaders = reached().filter((node) => node.says.role === "leader");
  return leaders.sort((a, b) => b.says.term - a.says.term)[0] ?? null;
}

/**
 * The member to ask when it does not matter which: the one behind the page's origin, because that
 * needs no relay.
 */
export function anyMember() {
  return reached().find((node) => node.name === homeName()) ?? leader() ?? reached()[0] ?? null;
}

/** For a request that any member answers alike. Null means the page's origin, whichever member is behind it. */
export function nearestMember() {
  const node = anyMember();
  return node?.isDirect ? node : null;
}

/** The highest revision that any member has reported. */
export function newestRevision() {
  return Math.max(0, ...members().map((node) => node.says?.revision ?? 0));
}

export function start() {
  // A lesson goes on while the student reads its chapter in another tab.
  watchTabs(isLab);
  listen(({ nodeId, memberId, members: known }) => {
    // The first member tells the page of the others. Later, a stranger is one that has just been removed.
    if (reached().length > 0 || nodes.has(nodeId)) return;
    followMember({ name: nodeId, memberId, url: known.find((one) => one.memberId === memberId)?.url ?? "" });
  });
}

/** Shows the events of a recording, from its beginning. `recorded(url, onEvent, onEnd)` replaces feed.js. */
export function startRecorded(urls, recorded) {
  nodes.clear();
  emit("reset");
  source = (node, ...handlers) => recorded(node.url, ...handlers);
  for (const url of urls) followMember({ name: "", url });
}

/** Tells the picture that the events up to here have passed at once. */
export function jump() {
  emit("jump");
}

function followMember(known) {
  const unheard = { isDirect: false, says: null, isOpen: false, heardAt: 0 };
  const node = { memberId: null, voter: true, started: true, ...unheard, ...known };
  /** The events that arrive before the first state, which has the name of the member. */
  let early = [];
  /** The last events that have a time, as text. */
  const heard = new Set();
  const isRepeated = (data) => {
    if (!data?.ms) return false;
    // The relay need not keep the order of the fields.
    const text = JSON.stringify(data, Object.keys(data).sort());
    const isKnown = heard.has(text);
    heard.add(text);
    if (heard.size > REMEMBERED) heard.delete(heard.values().next().value);
    return isKnown;
  };
  const hear = (event, data) => {
    if (event === "node" && isOvertaken(node, data)) return;
    if (source === follow) {
      if (isRepeated(data)) return;
      keep(node.url, event, JSON.stringify(data));
    }
    node.isOpen = true;
    node.heardAt = now();
    if (event === "node") hearNode(node, data);
    else if (event in listeners) early.push([event, data]);
    if (!node.says) return;
    for (const [name, details] of early) emit(name, node, details);
    early = [];
  };
  const end = () => {
    if (node.isOpen) keep(node.url, "gone", "null");
    node.isOpen = false;
    emit("change");
  };
  if (node.name) nodes.set(node.name, node);
  node.stop = source(node, hear, end);
}

/** When the page changes between the two ways to a member, an older state can follow a newer one. So can a restart. */
function isOvertaken({ says, isOpen }, { uptimeMs }) {
  const age = says?.uptimeMs - uptimeMs;
  return isOpen && age > 0 && age < SILENT_AFTER_MS;
}

function hearNode(node, says) {
  const before = node.says;
  node.says = says;
  node.memberId = says.memberId;
  if (node.name !== says.nodeId) rename(node, says.nodeId);
  learnMembers(says);
  emit("node", node, before);
  emit("change");
}

/** A recorded stream has no name until its first event. */
function rename(node, name) {
  if (nodes.get(node.name) === node) nodes.delete(node.name);
  const other = nodes.get(name);
  if (other && other !== node) other.stop();
  node.name = name;
  nodes.set(name, node);
}

/** Takes the list of members from the member that has applied most: others may not know a change yet. */
function learnMembers(says) {
  const newest = Math.max(...reached().map((node) => node.says.appliedIndex));
  // A member that has just started has no list yet.
  if (says.members.length === 0 || says.appliedIndex < newest) return;
  const current = new Set();
  for (const { nodeId, memberId, url, voter, started = true } of says.members) {
    const name = nodeId || memberId;
    current.add(name);
    const node = nodes.get(name);
    if (node) Object.assign(node, { voter, memberId, url, started });
    else followMember({ name, memberId, voter, url, started });
  }
  for (const [name, node] of nodes) {
    // This page's own member stays: it can still say that it was removed.
    if (current.has(name) || (name === homeName() && isReached(node))) continue;
    node.stop();
    nodes.delete(name);
  }
}
