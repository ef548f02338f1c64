// The state of the cluster, as each member reports it.
// The page follows the stream of each member. It never merges their reports: if two members disagree,
// both views stay visible.

import { keep } from "../replay/recorder.js";
import { follow } from "./stream.js";
import { now } from "./time.js";

/** A member that sends nothing for this long is unreachable: it sends its state every second. */
const SILENT_AFTER_MS = 2500;

/** A stream that is opened again repeats up to 100 events. */
const REMEMBERED = 200;

const LOOPBACK = ["localhost", "127.0.0.1", "[::1]"];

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
 * The member to ask when it does not matter which: the one that served this page, because its
 * origin may always write there.
 */
export function anyMember() {
  return reached().find((node) => node.url === location.origin) ?? leader() ?? reached()[0] ?? null;
}

/** The highest revision that any member has reported. */
export function newestRevision() {
  return Math.max(0, ...members().map((node) => node.says?.revision ?? 0));
}

export function start() {
  followMember({ name: "", url: location.origin });
}

/** Shows the events of a recording, from its beginning. `follow` is as in stream.js. */
export function startRecorded(urls, recorded) {
  nodes.clear();
  emit("reset");
  source = recorded;
  for (const url of urls) followMember({ name: "", url });
}

/** Tells the picture that the events up to here have passed at once. */
export function jump() {
  emit("jump");
}

function followMember(known) {
  const node = { memberId: null, voter: true, isDirect: true, says: null, isOpen: false, heardAt: 0, ...known };
  /** The events that arrive before the first state, which has the name of the member. */
  let early = [];
  /** The last events that have a time, as text. */
  const heard = new Set();
  const isRepeated = (data, text) => {
    if (!text || !data?.ms) return false;
    const isKnown = heard.has(text);
    heard.add(text);
    if (heard.size > REMEMBERED) heard.delete(heard.values().next().value);
    return isKnown;
  };
  const hear = (event, data, text) => {
    if (isRepeated(data, text)) return;
    if (text) keep(node.url, event, text);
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
    tryAnotherAddress(node);
    emit("change");
  };
  const begin = () => (node.stop = source(node.url, hear, end));
  node.moveTo = (url) => {
    node.stop();
    node.url = url;
    begin();
  };
  if (node.name) nodes.set(node.name, node);
  begin();
}

function hearNode(node, says) {
  // The guessed address belongs to another member.
  if (node.guessed && node.name !== says.nodeId) return node.stop();
  const before = node.says;
  node.says = says;
  node.memberId = says.memberId;
  if (node.name !== says.nodeId) rename(node, says.nodeId);
  learnMembers(says);
  emit("node", node, before);
  emit("change");
}

/** The first stream has no name until its first event, and a new member has none until it starts. */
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
  for (const { nodeId, memberId, url, voter } of says.members) {
    const name = nodeId || memberId;
    current.add(name);
    const node = nodes.get(name);
    if (node) Object.assign(node, { voter, memberId });
    else followMember({ name, memberId, voter, url: reachable(url) });
  }
  for (const [name, node] of nodes) {
    // This page's own member stays: it can still say that it was removed.
    if (current.has(name) || node.url === location.origin) continue;
    node.stop();
    nodes.delete(name);
  }
}

/**
 * A member on 127.0.0.1 runs on the machine that served this page, whatever the browser calls that
 * machine.
 */
function reachable(url) {
  const { protocol, hostname, port } = new URL(url);
  const isHere = LOOPBACK.includes(hostname) && location.hostname;
  return `${protocol}//${isHere ? location.hostname : hostname}${port && `:${port}`}`;
}

/**
 * Members in containers call each other by names that a browser cannot find. On one machine their
 * ports are usually published side by side, so the page looks there. It does so only on this machine,
 * because a login must not go to other servers.
 */
function tryAnotherAddress(node) {
  if (node.says || node.guessed || !LOOPBACK.includes(location.hostname)) return;
  if (LOOPBACK.includes(new URL(node.url).hostname)) return;
  const all = members();
  const own = all.findIndex(({ url }) => url === location.origin);
  if (own < 0) return;
  node.guessed = true;
  const port = Number(location.port) + all.indexOf(node) - own;
  node.moveTo(`${location.protocol}//${location.hostname}:${port}`);
}
