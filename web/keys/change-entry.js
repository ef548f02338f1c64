// One revision among the recent changes: its keys, and a way to undo it. Many keys are one line that can be opened.

import { actionButton } from "../shared/action.js";
import { tell } from "../shared/dialog.js";
import { el, moment, number, plural, visible } from "../shared/dom.js";
import { ask, why } from "../shared/http.js";
import { mayWrite, mayWriteAll } from "../shared/rights.js";
import { fitsInPath, keyInPath } from "./requests.js";
import { revertTo } from "./revert.js";

/** The keys of a large revision that each click adds. */
const AT_ONCE = 100;
const LEASED_TOO =
  "This includes any registrations and other keys with a lease, which the recent changes leave out. To undo only one key, cancel, and click its name.";

/** Resolves to the response for a view of changes.js, or throws an error with its `status`. */
export async function readChanges({ node, prefix, headers, revision }, parameters) {
  if (!fitsInPath(prefix)) throw new Error("a browser cannot put this prefix into a URL.");
  const always = { prefix: true, excerpts: true, consistency: "stale", min_revision: revision ?? 0 };
  const query = new URLSearchParams({ ...always, ...parameters });
  const reply = await ask(node, `/v1/history/${keyInPath(prefix)}?${query}`, { headers, quiet: true });
  if (reply.ok) return reply;

  const isOlder = reply.status === 400 && why(reply).includes("unknown parameter");
  const message = isOlder ? `${node.name} has an older version. Choose another under Request options.` : why(reply);
  throw Object.assign(new Error(message), { status: reply.status });
}

/** `rows` are the first changes of one revision. */
export function makeEntry(rows, view, { desk, open, changed }) {
  const { revision, time } = rows[0];
  // The page never reverts the whole store, so there it offers the folders of these keys.
  const named = rows.filter((row) => !row.keyEncoding);
  const names = view.prefix ? [view.prefix] : [...new Set(named.map((row) => topFolderOrKey(row.key)))];
  const reverts = names.flatMap((name) => {
    const keys = view.prefix || name.endsWith("/") ? { prefix: name } : { key: name };
    if (!(keys.key ? mayWrite(name) : mayWriteAll(name))) return [];
    const label = view.prefix ? "Revert to before this" : `Revert only ${visible(name)} to before this`;
    const warning = view.query.skip_leased && !keys.key ? LEASED_TOO : "";
    return actionButton(label, () => revertTo(keys, revision - 1, desk, changed, { headers: view.headers, warning }));
  });

  const lines = el("ul", {}, makeLines(rows, open));
  const entry = el(
    "li",
    {},
    el(
      "div",
      { class: "version-head" },
      time && el("time", { datetime: time }, moment(Date.parse(time))),
      el("small", { class: "quiet" }, `revision ${revision}`),
      reverts,
    ),
    rows.at(-1).omitted ? fold(rows, lines, view, open) : lines,
  );
  entry.update = () => reverts.forEach((button) => (button.hidden = revision <= view.oldestRevision));
  return entry;
}

function topFolderOrKey(key) {
  return key.match(/^\/*[^/]*\/?/)[0];
}

function makeLines(rows, open) {
  return rows.map(({ key, keyEncoding, deleted, version, excerpt, lease }) =>
    el(
      "li",
      {},
      keyEncoding ? `${key} (base64)` : actionButton(visible(key), () => open(key), "changed-key"),
      " ",
      deleted ? el("b", {}, "deleted") : visible(`${version === 1 ? "created: " : ""}${excerpt}`),
      lease && el("i", {}, " (expires with its lease)"),
    ),
  );
}

/** Sums up a large revision in one line, and reads its other keys on request. */
function fold(rows, lines, view, open) {
  const { revision, omitted } = rows.at(-1);
  const count = rows.length + omitted.changes;
  const deletions = rows.filter((row) => row.deleted).length + omitted.deletions;
  const writes = count - deletions;
  const sum = [writes && `${plural(writes, "key")} written`, deletions && `${plural(deletions, "key")} deleted`];

  let { cursor } = rows.at(-1);
  const more = actionButton("Show more", async () => {
    more.disabled = true;
    try {
      const { json } = await readChanges(view, { cursor, since: revision - 1, limit: AT_ONCE });
      lines.append(...makeLines(json.versions, open));
      cursor = json.cursor;
      more.hidden = !json.more;
      const missing = count - lines.children.length;
      if (!json.more && missing > 0) lines.append(el("li", {}, `and ${number(missing)} more, which are compacted`));
    } catch (error) {
      tell(`Cannot list the changes: ${error.message}`, false);
    }
    more.disabled = false;
  });

  const details = el("details", {}, el("summary", {}, sum.filter(Boolean).join(", ")), lines, more);
  details.addEventListener("toggle", () => more.click(), { once: true });
  return details;
}
