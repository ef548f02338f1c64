// The permissions of the user, so that the page offers no button that will be refused.
// While authentication is off, everybody may do everything. The members check each request in any case.

import { fromBase64 } from "./action.js";
import { nearestMember } from "./cluster.js";
import { call, user } from "./http.js";

/** Behind all keys: the bytes of a key become characters up to \xff. */
const END = "\u0100";

/** False while the permissions of a new user are being read. */
let isKnown = false;
let isRoot = true;
/** The ranges of keys that the user may read and write, as {begin, end}. `end` is not in the range. */
let readable = [];
let writable = [];

/** Reads the permissions of the user who has logged in. */
export async function learnRights() {
  isKnown = false;
  const roles = await rolesOfUser();
  isRoot = roles.includes("root");
  const details = isRoot ? [] : await Promise.all(roles.map((role) => read("/v3/auth/role/get", { role })));
  const permissions = details.flatMap((reply) => reply?.perm ?? []);
  // etcd's JSON leaves out the default type, READ.
  const ranges = (type) => permissions.filter(({ permType = "READ" }) => permType.includes(type)).map(rangeOf);
  [readable, writable] = [ranges("READ"), ranges("WRITE")];
  isKnown = true;
  // The style sheet hides what these users may not use.
  document.documentElement.classList.toggle("not-root", !isRoot);
  document.documentElement.classList.toggle("not-writer", !mayWriteSome());
  document.documentElement.classList.toggle("not-reader-of-all", !mayReadAll(""));
  dispatchEvent(new Event("bellwether-rights"));
}

async function rolesOfUser() {
  const { enabled } = (user() && (await read("/v3/auth/status", {}))) || {};
  if (!enabled) return ["root"];
  const known = await read("/v3/auth/user/get", { name: user() });
  // Without an answer, the page offers everything.
  return known ? (known.roles ?? []) : ["root"];
}

async function read(path, body) {
  const reply = await call(nearestMember(), path, body, { quiet: true, mayLogIn: false });
  return reply.ok ? reply.json : null;
}

export function areRightsKnown() {
  return isKnown;
}

export function hasRootRole() {
  return isRoot;
}

export function mayWriteSome() {
  return isRoot || writable.length > 0;
}

export function mayWrite(key) {
  const begin = bytesOf(key);
  return covers(writable, begin, `${begin}\0`);
}

/** Whether the user may write all keys with this prefix. */
export function mayWriteAll(prefix) {
  return coversPrefix(writable, prefix);
}

export function mayReadAll(prefix) {
  return coversPrefix(readable, prefix);
}

/** The first prefix whose keys the user may list, if there is one. */
export function readablePrefix() {
  const prefixes = readable.map(({ begin }) => fromBase64(btoa(begin)));
  return ["", ...prefixes].find(mayReadAll);
}

function coversPrefix(ranges, prefix) {
  return covers(ranges, bytesOf(prefix) || "\0", endOfPrefix(prefix) || END);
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

/** Text in the order of the store: one character for each byte. */
function bytesOf(text) {
  return String.fromCharCode(...new TextEncoder().encode(text));
}

/** The first text behind all texts with this prefix: its last byte plus one, which is never \xff in UTF-8. */
export function endOfPrefix(prefix) {
  const bytes = bytesOf(prefix);
  return bytes && bytes.slice(0, -1) + String.fromCharCode(bytes.charCodeAt(bytes.length - 1) + 1);
}

addEventListener("bellwether-login", learnRights);
