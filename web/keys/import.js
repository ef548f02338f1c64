// Stores the keys of a JSON or JSON Lines file, by the rules of `bellwether import`: keys that had a lease are skipped,
// a key that has its value is not written, plain text stays plain, and a key that changes meanwhile is not overwritten.
// An import is one transaction, so readers never see half of it, and one undo takes it back.

import { clientCommand } from "../shared/command.js";
import { askFirst, tell } from "../shared/dialog.js";
import { el, number, plural, visible } from "../shared/dom.js";
import { ask, asJson, expectOk, failure, sameCluster } from "../shared/http.js";
import { makeAttempts } from "./attempts.js";
import { fieldsOf, readFile, readRow } from "./import-file.js";
import { rawItems, sizeOf } from "./text.js";
import { oldAndNew } from "./version-parts.js";

const MIB = 1024 * 1024;
/** The limits of a transaction: its puts, the bytes of its body, and its reads. */
const MAX_PUTS = 10_000;
const MAX_BYTES = 3 * MIB;
const MAX_READS = 128;
/** The changes in a preview, and the characters of each value. */
const SHOWN = 200;
const EXCERPT = 60;
/** The part of an excerpt that comes before a difference. */
const CONTEXT = 15;
/** Older exports have the queue entries of locks and elections, without their leases. */
const QUEUE_ENTRY = /^(locks|elections)\/.*\/[0-9a-f]{12,16}$/;
const CHANGED_MEANWHILE =
  "Nothing was imported, because one of these keys was written after the preview. Close it, and import the file again to see the new differences.";

export async function importFile(file, folder, desk) {
  /** The revisions of the preview mean nothing to another cluster. */
  let cluster = {};
  const txn = (body, send = ask) => {
    const path = `/v1/txn?${new URLSearchParams(desk.writeOptions())}`;
    // The body is text already, because parsing would round long numbers.
    return send(desk.node(), path, { method: "POST", body, headers: { ...asJson().headers, ...cluster } });
  };
  const readKeys = async (keys) => {
    const reply = expectOk(await txn(JSON.stringify({ then: keys.map((key) => ({ get: key })) })));
    cluster = sameCluster(reply);
    return rawItems(reply.text, "results").map(readRow);
  };
  let entries;
  try {
    entries = await matchExisting(await readFile(file, folder), readKeys, desk);
  } catch (error) {
    return tell(`Cannot import ${file.name}: ${error.message}`, false);
  }

  const lasting = entries.filter(({ key, lease }) => !lease && !QUEUE_ENTRY.test(key));
  const isUnchanged = (entry, asText) => entry.before && isSame(entry.before, stored(entry, asText));
  const changes = (asText) => lasting.filter((entry) => !isUnchanged(entry, asText));
  const overwritten = changes(false).filter(({ before }) => before).length;
  const losses = changes(false).map(describeLoss).filter(Boolean);
  const notes = [
    overwritten > 0 && `Overwritten: ${plural(overwritten, "key")}.`,
    lasting.length > changes(false).length && `Unchanged: ${plural(lasting.length - changes(false).length, "key")}.`,
    entries.length > lasting.length &&
      `Left out, because they were meant to end with a lease: ${plural(entries.length - lasting.length, "key")}.`,
    changes(false).some(({ before }) => before?.lease) && "Keys that get a new value lose their time to live.",
    lasting.some(gainsOnlyQuotes) && "A value that only gains quotes stays as it is, because it may be plain text.",
    ...losses.slice(0, SHOWN),
    losses.length > SHOWN && `Fields are also lost in ${plural(losses.length - SHOWN, "other key")}.`,
  ].filter(Boolean);
  const hasStrings = lasting.some((entry) => !isSame(stored(entry, true), stored(entry, false)));
  if (changes(false).length === 0) return tell(["Nothing to import.", ...notes].join(" "));
  const size = sizeOf(transaction(changes(false), false));
  if (changes(false).length > MAX_PUTS || size > MAX_BYTES) return refuse(file, folder, changes(false).length, size);

  const preview = el("pre", { class: "diff", tabindex: 0 }, lines(changes(false), false));
  const asText = el("input", {
    type: "checkbox",
    onchange: () => preview.replaceChildren(...lines(changes(asText.checked), asText.checked)),
  });
  const planned = plural(changes(false).length, "key");
  const send = makeAttempts();
  const submit = async () => {
    const written = changes(asText.checked);
    const reply = await txn(transaction(written, asText.checked), send);
    // A proxy or an older member has a lower limit.
    const advice = [400, 413].includes(reply.status) ? '. For a file that is too large, use "bellwether import".' : "";
    // A member keeps only short answers for a repeated request, and only a success has a long one.
    const hasSucceeded = reply.ok ? reply.json.succeeded : reply.json?.code === "answer-not-kept";
    if (!hasSucceeded) throw new Error(reply.ok ? CHANGED_MEANWHILE : failure(reply, "The file", "imported") + advice);
    tell(`${plural(written.length, "key")} imported.`);
  };
  await askFirst({
    title: `Import ${planned}${folder && ` into ${visible(folder)}`}?`,
    text: notes,
    detail: [preview, hasStrings && el("label", { class: "check" }, asText, "store strings as plain text")],
    button: `Import ${planned}`,
    submit,
  });
}

function refuse(file, folder, count, size) {
  return askFirst({
    title: `${visible(file.name)} is too large for the console`,
    text: [
      `Nothing was imported. The console writes one transaction, of up to ${number(MAX_PUTS)} keys and ${mebibytes(MAX_BYTES)}, but this file needs ${plural(count, "key")} and ${mebibytes(size)}.`,
      "This command imports it in several transactions:",
    ],
    detail: clientCommand("import", `./${file.name}`, ...(folder ? ["--into", folder] : [])),
  });
}

/** Rounded up, so that a size above the limit never looks like the limit. */
function mebibytes(size) {
  return `${Math.ceil((size / MIB) * 10) / 10} MiB`;
}

/** Gives each entry its present row. {"db":{"port":1}} stands for the key db/port, unless the key db has an object. */
async function matchExisting(outermost, readKeys, desk) {
  const entries = new Map();
  for (let level = outermost; level.length > 0; ) {
    const named = level.filter((entry) => entry.key || !hasFields(entry));
    for (let start = 0; start < named.length; start += MAX_READS) {
      const part = named.slice(start, start + MAX_READS);
      const rows = await readKeys(part.map(({ key }) => key));
      rows.forEach((row, index) => row.exists && (part[index].before = row));
    }

    const parents = [];
    for (const entry of level) {
      if (hasFields(entry) && !(await isOneKey(entry, desk))) parents.push(entry);
      else if (entries.has(entry.key)) throw new Error(`the key ${JSON.stringify(entry.key)} appears twice`);
      else entries.set(entry.key, entry);
    }
    level = parents.flatMap(({ key, value }) => fieldsOf(value, `${key}/`));
  }
  return [...entries.keys()].sort().map((key) => entries.get(key));
}

function hasFields({ value, isExact }) {
  return !isExact && /^\{\s*"/.test(value);
}

async function isOneKey({ key, before }, desk) {
  if (!before || !hasFields(before)) return false;
  const query = new URLSearchParams({ prefix: `${key}/`, limit: 1, keys_only: true, consistency: "linearizable" });
  const [child] = expectOk(await ask(desk.node(), `/v1/keys?${query}`)).json.keys;
  if (child) {
    throw new Error(`an object could stand for ${key} or for ${child.key}, and both keys exist. Use JSON Lines`);
  }
  return true;
}

/** The body of the request. Each key must still be as the preview has shown it. */
function transaction(changes, asText) {
  const conditions = changes.map(({ key, before }) => ({ key, revision: before?.revision ?? 0 }));
  const puts = changes.map((entry) => {
    const { value, encoding } = stored(entry, asText);
    return `{"put":${JSON.stringify(entry.key)},"value":${value}${encoding ? `,"encoding":${JSON.stringify(encoding)}` : ""}}`;
  });
  return `{"if":${JSON.stringify(conditions)},"then":[${puts.join(",")}]}`;
}

/** Only JSON Lines tell plain text from a JSON string. In another file, the present value decides. */
function stored(entry, asText) {
  const { value, encoding, isExact, before } = entry;
  const staysText = (!isExact && before?.encoding === "text") || gainsOnlyQuotes(entry);
  if (!encoding && value.startsWith('"') && (asText || staysText)) return { value, encoding: "text" };
  const isUnedited = !isExact && before && !before.encoding && withoutLayout(value) === withoutLayout(before.value);
  return isUnedited ? before : entry;
}

/** Plain text that was edited to 1.20 is a number from then on, but the file still has a string. */
function gainsOnlyQuotes({ value, isExact, before }) {
  return !isExact && before && !before.encoding && value.startsWith('"') && isSame(before, { value, encoding: "text" });
}

/** A file that only overrides some settings would keep the others if they were keys. */
function describeLoss({ key, value, isExact, before }) {
  const lost = !isExact && before ? lostFields(JSON.parse(before.value), JSON.parse(value)) : [];
  return lost.length > 0 && visible(`${key} loses ${plural(lost.length, "field")}: ${lost.join(", ")}.`);
}

function lostFields(before, after) {
  const [old, kept] = [before, after].map((it) => (it instanceof Object && !Array.isArray(it) ? it : {}));
  return Object.keys(old).flatMap((name) =>
    Object.hasOwn(kept, name) ? lostFields(old[name], kept[name]).map((field) => `${name}.${field}`) : [name],
  );
}

function withoutLayout(json) {
  return json.replace(/("[^"\\]*(?:\\.[^"\\]*)*")|\s+/g, (_, text) => (text ? JSON.stringify(JSON.parse(text)) : ""));
}

/** The same bytes may be written as JSON, or as a text. A read leaves out the white space around JSON. */
function isSame(read, written) {
  const content = ({ value, encoding }) => (encoding ? JSON.parse(value) : value);
  const asRead = read.encoding ? content(written) : content(written).trim();
  return (read.encoding === "base64") === (written.encoding === "base64") && content(read) === asRead;
}

function lines(changes, asText) {
  // The values that would be lost come first, where the user sees them without scrolling.
  const ordered = [...changes.filter(({ before }) => before), ...changes.filter(({ before }) => !before)];
  const shown = ordered.slice(0, SHOWN).map((entry) => {
    const after = stored(entry, asText);
    if (!entry.before) return el("span", { class: "added" }, visible(`+ ${entry.key}  ${excerpt(after, 0)}`));
    const start = startOfDifference(textOf(entry.before), textOf(after));
    const values = oldAndNew(excerpt(entry.before, start), excerpt(after, start));
    return el("span", { class: "same" }, visible(`~ ${entry.key}  `), values);
  });
  return changes.length > SHOWN ? [...shown, el("span", {}, `and ${number(changes.length - SHOWN)} more`)] : shown;
}

function textOf({ value, encoding }) {
  return encoding === "text" ? JSON.parse(value) : value;
}

function excerpt(row, start) {
  const text = textOf(row);
  const kind = { text: " (plain text)", base64: " (not text)" }[row.encoding] ?? "";
  return `${start > 0 ? "…" : ""}${text.slice(start, start + EXCERPT)}${text.length > start + EXCERPT ? "…" : ""}${kind}`;
}

/** Excerpts begin shortly before the first difference, unless they show it anyway. */
function startOfDifference(before, after) {
  let same = 0;
  while (same < before.length && before[same] === after[same]) same++;
  const isShown = same <= EXCERPT - CONTEXT || Math.max(before.length, after.length) <= EXCERPT;
  return isShown ? 0 : same - CONTEXT;
}
