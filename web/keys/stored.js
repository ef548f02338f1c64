// Reads a version of a key with its exact bytes.
// A reply in JSON leaves out the white space around a value that is JSON, such as the line feed of "8080\n". Writing
// that value back would change it, so its bytes take a second request.

import { sameCluster } from "../shared/http.js";
import { hasResult, read } from "../shared/read.js";
import { keyPath } from "./requests.js";
import { sizeOf, valueOf } from "./text.js";

/**
 * Adds `stored` to the reply to a read of the key: null for a missing key, or its fields and value, with the `cluster`
 * to which its revision belongs. Resolves to another reply if the second request fails.
 */
export async function withStored(desk, reply) {
  if (!reply.ok) return { ...reply, stored: null };
  const exact = await withBytes(desk, reply.json.key, valueOf(reply), { min_revision: reply.json.revision });
  // If the key is gone by now, the next refresh says so.
  if (!hasResult(exact)) return { ...exact, stored: null };
  return { ...reply, stored: { ...reply.json, ...exact.value, cluster: sameCluster(reply) } };
}

/** Resolves to a reply, whose `value` is that of valueOf() with the bytes that the read with `parameters` finds. */
export async function withBytes(desk, key, value, parameters) {
  if (value.kind !== "json") return { ok: true, value };
  const options = { headers: { Accept: "application/octet-stream" }, quiet: true };
  const reply = await read(desk.node(), keyPath(key), { consistency: desk.consistency(), ...parameters }, options);
  const isSame = reply.ok && reply.text.trim() === value.raw;
  return { ...reply, value: isSame ? { ...value, raw: reply.text, size: sizeOf(reply.text) } : value };
}
