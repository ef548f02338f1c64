// Stores the keys of a JSON or JSON Lines file, by the rules of `bellwether import`: keys that had a lease are skipped,
// a key that has its value is not written, plain text stays plain, and a key that changes meanwhile is not overwritten.

import { askFirst, tell } from "../shared/dialog.js";
import { el, number, plural, visible } from "../shared/dom.js";
import { ask, why } from "../shared/http.js";
import { rawItems, rawMember, rawMembers } from "./text.js";

/** The most operations that one request may have, and bytes enough for the largest value. */
const MAX_OPERATIONS = 128;
const MAX_BATCH = 1_400_000;
/** The changes in a preview, and the characters of each value. */
const SHOWN = 200;
const EXCERPT = 60;
/** Older exports have the queue entries of locks and elections, without their leases. */
const QUEUE_ENTRY = /^(locks|elections)\/.*\/[0-9a-f]{12,16}$/;

export async function importFile(file, folder, desk) {
  const txn = (body) =>
    ask(desk.node(), `/v1/txn?${new URLSearchParams(desk.writeOptions())}`, {
      method: "POST",
      body,
      headers: { "Content-Type": "application/json" },
    });
  let entries;
  try {
    entries = readEntries(await file.text(), file.name, folder);
  } catch (error) {
    return tell(`Cannot read ${file.name}: ${error.message}`, false);
  }

  const lasting = entries.filter(({ key, lease }) => !lease && !QUEUE_ENTRY.test(key));
  for (const batch of batches(lasting)) {
    const reply = await txn(JSON.stringify({ then: batch.map(({ key }) => ({ get: key })) }));
    if (!reply.ok) return tell(`Cannot read the present keys: ${why(reply)}`, false);
    for (const [index, text] of rawItems(reply.text, "results").entries()) {
      if (reply.json.results[index].exists) batch[index].before = readRow(text);
    }
  }

  const isUnchanged = (entry, asText) => entry.before && isSame(entry.before, stored(entry, asText));
  const changes = (asText) => lasting.filter((entry) => !isUnchanged(entry, asText));
  const notes = [
    lasting.length > changes(false).length && `Unchanged: ${plural(lasting.length - changes(false).length, "key")}.`,
    entries.length > lasting.length &&
      `Left out, because they were meant to end with a lease: ${plural(entries.length - lasting.length, "key")}.`,
    changes(false).some(({ before }) => before?.lease) && "Keys that get a new value lose their time to live.",
  ].filter(Boolean);
  const hasStrings = lasting.some((entry) => !isSame(stored(entry, true), stored(entry, false)));
  if (changes(false).length === 0) return tell(["Nothing to import.", ...notes].join(" "));

  const preview = el("pre", { class: "diff", tabindex: 0 }, lines(changes(false), false));
  const asText = el("input", {
    type: "checkbox",
    onchange: () => preview.replaceChildren(...lines(changes(asText.checked), asText.checked)),
  });
  const planned = plural(changes(false).length, "key");
  const sure = await askFirst({
    title: `Import ${planned}${folder && ` into ${visible(folder)}`}?`,
    text: notes,
    detail: [preview, hasStrings && el("label", { class: "check" }, asText, "store strings as plain text")],
    button: `Import ${planned}`,
  });
  if (sure) await write(changes(asText.checked), asText.checked, txn);
}

async function write(changes, asText, txn) {
  const count = plural(changes.length, "key");
  let done = 0;
  for (const batch of batches(changes)) {
    const conditions = batch.map(({ key, before }) => ({ key, revision: before?.revision ?? 0 }));
    const puts = batch.map((entry) => {
      const { value, encoding } = stored(entry, asText);
      return `{"put":${JSON.stringify(entry.key)},"value":${value}${encoding ? `,"encoding":${JSON.stringify(encoding)}` : ""}}`;
    });
    const reply = await txn(`{"if":${JSON.stringify(conditions)},"then":[${puts.join(",")}]}`);
    if (!reply.ok || !reply.json.succeeded) {
      const reason = reply.ok ? "a key was changed by somebody else. Import the file again to see the rest" : why(reply);
      return tell(`Imported ${done} of ${count}, then: ${reason}`, false);
    }
    done += batch.length;
  }
  tell(`${count} imported.`);
}

/** Only JSON Lines tell plain text from a JSON string. In another file, the present value decides. */
function stored({ value, encoding, isExact, before }, asText) {
  const isText = !encoding && value.startsWith('"') && (asText || (!isExact && before?.encoding === "text"));
  return { value, encoding: isText ? "text" : encoding };
}

/** The same bytes may be written as JSON, or as a text. */
function isSame(one, other) {
  const content = ({ value, encoding }) => (encoding ? JSON.parse(value) : value);
  return (one.encoding === "base64") === (other.encoding === "base64") && content(one) === content(other);
}

function lines(changes, asText) {
  const excerpt = ({ value, encoding }) => {
    const text = encoding === "text" ? JSON.parse(value) : value;
    const kind = { text: " (plain text)", base64: " (not text)" }[encoding] ?? "";
    return `${text.slice(0, EXCERPT)}${text.length > EXCERPT ? "…" : ""}${kind}`;
  };
  const shown = changes.slice(0, SHOWN).map((entry) => {
    const [sign, from] = entry.before ? ["~", `${excerpt(entry.before)} → `] : ["+", ""];
    const line = `${sign} ${entry.key}  ${from}${excerpt(stored(entry, asText))}`;
    return el("span", { class: entry.before ? "same" : "added" }, visible(line));
  });
  return changes.length > SHOWN ? [...shown, el("span", {}, `and ${number(changes.length - SHOWN)} more`)] : shown;
}

/** A key in JSON, with its value as it is written there. */
function readRow(text) {
  return { ...JSON.parse(text), value: rawMember(text, "value") };
}

/** A key that the file has twice is an error. */
function readEntries(text, name, folder) {
  const entries = new Map();
  const add = ({ key, value, encoding, lease }, isExact) => {
    if (entries.has(key)) throw new Error(`the key ${JSON.stringify(key)} appears twice`);
    entries.set(key, { key: folder + key, value, encoding, lease, isExact });
  };
  if (/\.(jsonl|ndjson)$/i.test(name)) {
    for (const line of text.split("\n").filter((one) => one.trim())) {
      const row = readRow(line);
      const hasValue = row.encoding ? row.value?.startsWith('"') : row.value !== undefined;
      if (typeof row.key !== "string" || !hasValue) throw new Error(`no key and value in ${line.slice(0, 40)}`);
      if (row.keyEncoding) throw new Error("only clients of etcd can write a key that is not text");
      add(row, true);
    }
  } else {
    if (!text.trim().startsWith("{")) throw new Error("it is no JSON object");
    JSON.parse(text);
    addMembers(text, "", (key, value) => add({ key, value }, false));
  }
  return [...entries.values()];
}

/** {"db":{"port":1}} stands for the key db/port. */
function addMembers(object, path, add) {
  for (const [name, value] of rawMembers(object)) {
    if (/^\{\s*"/.test(value)) addMembers(value, `${path}${name}/`, add);
    else add(path + name, value);
  }
}

function batches(entries) {
  const all = [[]];
  let size = 0;
  for (const entry of entries) {
    // A transaction names the key in its condition, too.
    const bytes = new Blob([JSON.stringify(entry.key).repeat(2), entry.value]).size + 100;
    if (all.at(-1).length === MAX_OPERATIONS || size + bytes > MAX_BATCH) {
      all.push([]);
      size = 0;
    }
    all.at(-1).push(entry);
    size += bytes;
  }
  return all.filter((batch) => batch.length > 0);
}
