// The permissions of the user, so that the page offers no button that will be refused.
// While authentication is off, everybody may do everything. The members check each request in any case.

import { nearestMember, reached } from "./cluster.js";
import { askEtcd, endOfPrefix, fromBase64, toBytes } from "./etcd.js";
import { poll } from "./poll.js";
import { user } from "./session.js";

/** Behind all keys: the bytes of a key become characters up to \xff. */
const END = "\u0100";
/** An administrator may change the user's roles at any time. */
const POLL_INTERVAL_MS = 10_000;

/** The roles and permissions as text, to notice a change. Null while those of a new login are being read. */
let known = null;
let isRoot = true;
/** The ranges of keys that the user may read and write, as {begin, end}. `end` is not in the range. */
let readable = [];
let writable = [];
/** Only the newest read counts. */
let latest = 0;

export function watchRights() {
  addEventListener("bellwether-login", () => {
    known = null;
    learnRights();
  });
  learnRights();
  poll(POLL_INTERVAL_MS, () => known !== null && reached().length > 0, learnRights);
}

/** Reads the permissions of the user who has logged in, and announces them if they have changed. */
export async function learnRights() {
  const request = ++latest;
  // Without an answer, the last permissions stay. Until it has any, the page offers everything.
  const rights = await readRights().catch(() => (known === null ? { isRoot: true } : null));
  if (request !== latest || !rights || JSON.stringify(rights) === known) return;

  known = JSON.stringify(rights);
  isRoot = rights.isRoot;
  const { permissions = [] } = rights;
  // etcd's JSON leaves out the default type, READ.
  const ranges = (type) => permissions.filter(({ permType = "READ" }) => permType.includes(type)).map(rangeOf);
  [readable, writable] = [ranges("READ"), ranges("WRITE")];
  // The style sheet hides what these users may not use.
  document.documentElement.classList.toggle("not-root", !isRoot);
  document.documentElement.classList.toggle("not-writer", !mayWriteSome());
  document.documentElement.classList.toggle("not-reader-of-all", !mayReadAll(""));
  dispatchEvent(new Event("bellwether-rights"));
}

async function readRights() {
  const read = (path, body) => askEtcd(path, body, nearestMember());
  const name = user();
  if (!name || !(await read("/v3/auth/status")).enabled) return { isRoot: true };
  const { roles = [] } = await read("/v3/auth/user/get", { name });
  if (roles.includes("root")) return { isRoot: true };
  const details = await Promise.all(roles.map((role) => read("/v3/auth/role/get", { role })));
  return { isRoot: false, permissions: details.flatMap(({ perm = [] }) => perm) };
}

export function areRightsKnown() {
  return known !== null;
}

export function hasRootRole() {
  return isRoot;
}

export function mayWriteSome() {
  return isRoot || writable.length > 0;
}

export function mayWrite(key) {
  const begin = toBytes(key);
  return covers(writable, begin, `${begin}\0`);
}

/** Whether the user may write all keys with this prefix. */
export function mayWriteAll(prefix) {
  return coversPrefix(writable, prefix);
}

export function mayReadAll(prefix) {
  return coversPrefix(readable, prefix);
}

/** The outermost prefixes whose keys the user may list, in order. */
export function readablePrefixes() {
  const prefixes = [...new Set(["", ...readable.map(({ begin }) => fromBase64(btoa(begin)))])].filter(mayReadAll);
  return prefixes.filter((prefix) => !prefixes.some((outer) => outer !== prefix && prefix.startsWith(outer))).sort();
}

function coversPrefix(ranges, prefix) {
  return covers(ranges, toBytes(prefix) || "\0", endOfPrefix(toBytes(prefix)) || END);
}

function covers(ranges, begin, end) {
  return isRoot || ranges.some((range) => range.begin <= begin && end <= range.end);
}

/** A permission of etcd has base64, and "\0" as the end of all keys. */
function rangeOf({ key = "", range_end }) {
  const begin = atob(key);
  const end = range_end ? atob(range_end) : `${begin}\0`;
  return { begin, end: end === "\0" ? END : end };
}
