// Reads through etcd's calls, and converts their keys. In etcd's JSON, a key is base64. Here, its *bytes* are a string
// with one character for each byte, which sorts as the store does.

import { anyMember } from "./cluster.js";
import { call, expectOk } from "./http.js";
import { POLLED } from "./poll.js";

/** Resolves to the JSON of the reply, or throws. */
export async function askEtcd(path, body = {}, node = anyMember()) {
  return expectOk(await call(node, path, body, POLLED)).json;
}

export function toBytes(text) {
  return String.fromCharCode(...new TextEncoder().encode(text));
}

export function toBase64(text) {
  return btoa(toBytes(text));
}

export function fromBase64(text = "") {
  return new TextDecoder().decode(Uint8Array.from(atob(text), (c) => c.charCodeAt(0)));
}

/** The first key behind all keys that begin with these bytes: the last byte plus one, which is never \xff in UTF-8. */
export function endOfPrefix(bytes) {
  return bytes && bytes.slice(0, -1) + String.fromCharCode(bytes.charCodeAt(bytes.length - 1) + 1);
}

/** The keys with this prefix, as a range of etcd. The byte 0 at both ends means all keys. */
export function prefixRange(prefix) {
  const bytes = toBytes(prefix);
  return { key: btoa(bytes || "\0"), range_end: btoa(endOfPrefix(bytes) || "\0") };
}
