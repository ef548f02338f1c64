// Groups the rows of the history. An *entry* has the rows of one revision. A *batch* is a series of entries that look
// like one import: large, by the same user, and without a pause. `bellwether history` has the same rule.

/** A revision with this many changes may be one of several. An import sends 128 keys at a time, less the unchanged ones. */
const BULK_CHANGES = 10;
/** Recorded times are exact only to a second. */
const MAX_PAUSE_MS = 2000;
const PAGE_REVISIONS = 200;

export function byRevision(rows) {
  const entries = [];
  for (const row of rows) {
    if (entries.at(-1)?.[0].revision !== row.revision) entries.push([]);
    entries.at(-1).push(row);
  }
  return entries;
}

export function countOf(rows) {
  return rows.length + (rows.at(-1).omitted?.changes ?? 0);
}

function belongTogether(newer, older) {
  if (!newer || !older) return false;
  const counts = [newer, older].map(countOf);
  const isAtOnce = Date.parse(newer[0].time) - Date.parse(older[0].time) <= MAX_PAUSE_MS;
  return newer[0].user === older[0].user && isAtOnce && Math.max(...counts) >= BULK_CHANGES && Math.min(...counts) > 1;
}

/** The first and the last revision of this one's batch, as far as the `entries` reach. */
export function batchAround(revision, entries) {
  let newest = entries.findIndex((rows) => rows[0].revision === revision);
  if (newest < 0) return { first: revision, last: revision };
  let oldest = newest;
  while (belongTogether(entries[newest - 1], entries[newest])) newest--;
  while (belongTogether(entries[oldest], entries[oldest + 1])) oldest++;
  return { first: entries[oldest][0].revision, last: entries[newest][0].revision };
}

/**
 * Like `batchAround`, but from the whole history: the `listed` entries may end inside the batch, and may leave out a
 * registration in its middle, which an undo must spare. `read(query)` resolves to a page.
 */
export async function readBatch(revision, listed, read) {
  const entries = [];
  for (let cursor = batchAround(revision, listed).last + 1; ; ) {
    const page = await read({ cursor, limit: PAGE_REVISIONS });
    entries.push(...byRevision(page.versions));
    cursor = page.cursor;
    const batch = batchAround(revision, entries);
    if (!cursor || entries.at(-1)[0].revision < batch.first) return batch;
  }
}
