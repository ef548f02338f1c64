// Reads the file of an import as `bellwether import` does: JSON, JSON Lines, or a dump of etcd or Consul.

import { rawMember, rawMembers } from "./text.js";

/** Resolves to entries {key, value, encoding, lease, isExact}. Objects are still whole. Throws if the file is wrong. */
export async function readFile(file, folder) {
  const text = decode(new Uint8Array(await file.arrayBuffer()));
  const lines = /\.(jsonl|ndjson)$/i.test(file.name) && text.split("\n").filter((line) => line.trim());
  const rows = lines ? lines.map(readLine) : rowsOfDump(JSON.parse(text))?.map(readDumpRow);
  const entryOf = ({ key, value, encoding, lease }) => ({ key: folder + key, value, encoding, lease, isExact: true });
  if (rows) return rows.map(entryOf);
  if (!text.trim().startsWith("{")) throw new Error("it is no JSON object");
  if (text.includes('"ENC[AES256_GCM,data:') && JSON.parse(text).sops?.mac) {
    throw new Error("it is encrypted with sops; use a decrypted copy");
  }
  return fieldsOf(text, folder);
}

export function fieldsOf(object, path) {
  return [...rawMembers(object)].map(([name, value]) => ({ key: path + name, value }));
}

/** A key in JSON, with its value as it is written there. */
export function readRow(text) {
  return { ...JSON.parse(text), value: rawMember(text, "value") };
}

function decode(bytes) {
  const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[bytes.slice(0, 2).join()] ?? "utf-8";
  const text = textOf(bytes, encoding);
  if (text === null) throw new Error("it is not UTF-8; save it as UTF-8");
  return text.replace(/^\ufeff/, "");
}

function textOf(bytes, encoding = "utf-8") {
  try {
    return new TextDecoder(encoding, { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

function readLine(line) {
  const row = readRow(line);
  if (isDumpRow(row)) return readDumpRow(JSON.parse(line));
  const hasValue = row.encoding ? row.value?.startsWith('"') : row.value !== undefined;
  if (typeof row.key !== "string" || !hasValue) throw new Error(`no key and value in ${line.slice(0, 40)}`);
  if (row.keyEncoding) throw new Error("only clients of etcd can write a key that is not text");
  return row;
}

/** Null if the file is no dump. One that lacks a part is refused, because it would empty values. */
function rowsOfDump(dump) {
  if (Array.isArray(dump)) return isDumpRow(dump[0]) ? dump : null;
  const isKnown = (name) => ["header", "kvs", "count", "more"].includes(name);
  if (dump?.header?.cluster_id === undefined || !Object.keys(dump).every(isKnown)) return null;

  const rows = dump.kvs ?? [];
  if (dump.more || (rows.length === 0 && "count" in dump)) {
    throw new Error('this dump of etcd is incomplete; repeat "etcdctl get" without --limit and --count-only');
  }
  if (rows.length > 0 && rows.every(({ value }) => !value)) {
    throw new Error('this dump of etcd has no values; repeat "etcdctl get" without --keys-only');
  }
  return rows;
}

function isDumpRow(row) {
  return typeof (row?.key ?? row?.Key) === "string" && ("create_revision" in row || Number.isInteger(row.flags ?? row.Flags));
}

function readDumpRow(row) {
  if (!isDumpRow(row)) throw new Error("a row of the dump has no key with its metadata");
  const decoded = (base64) => textOf(Uint8Array.from(atob(base64), (c) => c.charCodeAt(0)));
  const key = "create_revision" in row ? decoded(row.key) : (row.key ?? row.Key);
  if (key === null) throw new Error("only clients of etcd can write a key that is not text");

  // Both stores leave an empty value out.
  const base64 = row.value ?? row.Value ?? "";
  const text = decoded(base64);
  const lease = row.Session || Number(row.lease);
  return { key, value: JSON.stringify(text ?? base64), encoding: text === null ? "base64" : "text", lease };
}
