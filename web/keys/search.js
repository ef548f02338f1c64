// Finds keys by a part of their name. The store has no index for that, so the browser reads all names of a prefix.

import { number, plural } from "../shared/dom.js";
import { fromBase64 } from "../shared/etcd.js";
import { nextPage } from "../shared/http.js";
import { folderOf } from "./names.js";
import { makeFetcher } from "./pages.js";

/** The most keys that one request may have. */
const BATCH = 10_000;
/** Further matches are only counted, because drawing them would delay the user's typing. */
const MAX_SHOWN = 500;

/** Upper case, because the lower case of a letter can depend on its neighbours, as with the Greek sigma. */
function foldCase(text) {
  return text.toUpperCase().normalize();
}

/** Yields the matches so far after each request, in the form of readPage(). It stops when its caller does. */
export async function* searchKeys(node, { prefix, search, consistency }) {
  const fetchKeys = makeFetcher(node, { prefix, consistency });
  const wanted = foldCase(search);
  // A match within the open folder's own name would find every key, but a pasted full name must be found.
  const from = foldCase(folderOf(prefix)).length - wanted.length + 1;
  const isMatch = ({ key, keyEncoding }) => foldCase(keyEncoding ? fromBase64(key) : key).includes(wanted, from);

  const rows = [];
  let found = 0;
  let searched = 0;
  let next = {};
  yield { rows, summary: "Searching…", isPartial: true };
  while (next) {
    const batch = await fetchKeys({ limit: BATCH, keys_only: true, ...next });
    const matches = batch.keys.filter(isMatch);
    const total = plural(searched + batch.count, "key");
    rows.push(...matches.slice(0, MAX_SHOWN - rows.length));
    found += matches.length;
    searched += batch.keys.length;
    next = nextPage(batch);

    const progress = next ? `${number(searched)} of ${total}…` : `${total}.`;
    const limit = found > rows.length ? ` Showing the first ${MAX_SHOWN}.` : "";
    const summary = `${number(found)} ${found === 1 ? "match" : "matches"} in ${progress}${limit}`;
    yield { rows, summary, revision: batch.revision, warning: batch.warning, isPartial: next !== null };
  }
}
