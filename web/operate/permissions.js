// A role's permission, in etcd's form {permType, key, range_end}: how it is described, and how one is granted.

import { visible } from "../shared/dom.js";
import { askEtcd, endOfPrefix, fromBase64, prefixRange, toBase64 } from "../shared/etcd.js";

const VERBS = { READ: "read", WRITE: "write", READWRITE: "read and write" };
const SCOPES = { prefix: "keys with a prefix", key: "one key", range: "a range of keys", all: "all keys" };

export const PERMISSION_FIELDS = [
  { name: "permType", label: "Permission", options: Object.entries(VERBS) },
  { name: "scope", label: "For", options: Object.entries(SCOPES) },
  { name: "prefix", label: "Prefix", placeholder: "config/", when: ({ scope }) => scope === "prefix" },
  { name: "key", label: "Key", placeholder: "config/color", when: ({ scope }) => scope === "key" },
  { name: "start", label: "First key", when: ({ scope }) => scope === "range" },
  { name: "end", label: "End", hint: "The range ends before this key.", when: ({ scope }) => scope === "range" },
];

/** The permission that the answers to PERMISSION_FIELDS ask for. */
export function permissionOf({ permType, scope, prefix, key, start, end }) {
  if (scope === "key") return { permType, key: toBase64(key) };
  if (scope !== "range") return { permType, ...prefixRange(scope === "all" ? "" : prefix) };
  const range = { key: toBase64(start), range_end: toBase64(end) };
  if (atob(range.key) >= atob(range.range_end)) throw new Error("The end must come after the first key.");
  return { permType, ...range };
}

/** A grant replaces the role's permission for the same keys, so it must include that one. */
export async function withExisting(role, wanted) {
  const { perm = [] } = await askEtcd("/v3/auth/role/get", { role });
  const existing = perm.find(({ key, range_end }) => key === wanted.key && range_end === wanted.range_end);
  // etcd's JSON leaves out the default type, READ.
  const differs = existing && (existing.permType ?? "READ") !== wanted.permType;
  return differs ? { ...wanted, permType: "READWRITE" } : wanted;
}

/** Such as "read config/…". */
export function describePermission({ permType = "READ", key = "", range_end = "" }) {
  const [first, end] = [key, range_end].map((base64) => visible(fromBase64(base64)));
  const verb = VERBS[permType];
  if (!range_end) return `${verb} ${first}`;
  if (atob(range_end) === "\0") return atob(key) === "\0" ? `${verb} all keys` : `${verb} all keys from ${first} on`;
  if (atob(range_end) === endOfPrefix(atob(key))) return `${verb} ${first}…`;
  return `${verb} from ${first} to before ${end}`;
}
