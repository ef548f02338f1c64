// Reads one page of the list of keys, as folders or flat.
// A million keys must cost no more than a few: only names and the beginnings of values are fetched, 100 at once,
// and a folder is skipped as soon as it is known, however much is in it.

import { plural } from "../shared/dom.js";
import { expectOk, nextPage } from "../shared/http.js";
import { atLeast, read } from "../shared/read.js";

const PAGE = 100;
/** Each large folder takes one request, and the size of the last one another. */
const MAX_REQUESTS = PAGE + 1;
/** A folder with a longer name is not skipped. A request's head has 64 KiB, and a character can take nine in a URL. */
const MAX_START = 4096;

/** The first key after a folder. The name of the folder ends with a slash. */
function behindFolder(folder) {
  return `${folder.slice(0, -1)}0`;
}

/** Returns a function for the requests of one list. The first one decides how fresh the list is, and its `warning`. */
export function makeFetcher(node, { prefix, consistency }) {
  let first = null;
  return async (parameters) => {
    const freshness = first ? atLeast(first.json.revision) : { consistency };
    const reply = await read(node, "/v1/keys", { prefix, ...parameters, ...freshness }, { quiet: true });
    if (reply.status === 403) throw new Error("Permission denied. Enter a prefix that your role may read.");
    expectOk(reply);
    first ??= reply;
    return { ...reply.json, warning: first.warning };
  };
}

/**
 * Yields a page as it grows: {rows, summary, revision, warning, isPartial}, and in the end also {next, requests}. A row
 * is a key or {folder, count}. `start` is the `next` of the page before, or null.
 */
export async function* readPage(node, { prefix, isFlat, consistency }, start) {
  const fetchKeys = makeFetcher(node, { prefix, consistency });
  const fetchFrom = (place) => fetchKeys({ limit: PAGE, excerpts: true, ...place });
  let batch = await fetchFrom(start);
  const { warning } = batch;
  // A response counts only the keys from its start on.
  const { count } = start ? await fetchKeys({ limit: 1, keys_only: true }) : batch;
  const nothing = prefix ? "No keys with this prefix." : "No keys yet.";
  const summary = count > 0 ? plural(count, "key") : nothing;
  if (isFlat) {
    return yield { rows: batch.keys, summary, revision: batch.revision, warning, next: nextPage(batch), requests: 1 };
  }

  const rows = [];
  let next;
  let requests = 1;
  do {
    const found = readFolders(batch, prefix, rows);
    next = found.next;
    if (!next || (rows.length >= PAGE && !found.skipped)) break;

    batch = await fetchFrom(next);
    requests++;
    // The size of a skipped folder is what the count falls by.
    if (found.skipped) found.skipped.row.count = found.skipped.left - batch.count;
    if (batch.count === 0) next = null;
    yield { rows, summary: "Loading…", revision: batch.revision, warning, isPartial: true };
  } while (next && rows.length < PAGE && requests < MAX_REQUESTS);
  yield { rows, summary, revision: batch.revision, warning, next, requests };
}

/** The folder below the prefix that has this key, or null. A key that is not UTF-8 may still be in a folder that is. */
function folderBelow(prefix, { key, keyEncoding }) {
  if (!keyEncoding) return key.slice(0, key.indexOf("/", prefix.length) + 1) || null;
  const encoded = Uint8Array.from(atob(key), (c) => c.charCodeAt(0));
  const slash = encoded.indexOf("/".charCodeAt(0), new TextEncoder().encode(prefix).length);
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(encoded.subarray(0, slash + 1)) || null;
  } catch {
    return null;
  }
}

/** Adds a page's keys and folders to the rows. */
function readFolders({ keys, count, more, ...place }, prefix, rows) {
  for (let index = 0; index < keys.length; index++) {
    const folder = folderBelow(prefix, keys[index]);
    if (folder === null) {
      rows.push(keys[index]);
      continue;
    }
    if (rows.at(-1)?.folder !== folder) rows.push({ folder, count: 0 });
    const row = rows.at(-1);
    const begin = index;
    while (keys[index + 1] && folderBelow(prefix, keys[index + 1]) === folder) index++;
    row.count += index + 1 - begin;
    if (index === keys.length - 1 && more && folder.length <= MAX_START) {
      return { next: { start: behindFolder(folder) }, skipped: { row, left: count - begin } };
    }
  }
  return { next: nextPage(place), skipped: null };
}
