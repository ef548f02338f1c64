// One revision among the recent changes: its author, its keys, and ways to undo it.
// Many keys are one line that can be opened.

import { actionButton } from "../shared/action.js";
import { tell } from "../shared/dialog.js";
import { el, number, plural, visible } from "../shared/dom.js";
import { expectOk } from "../shared/http.js";
import { read } from "../shared/read.js";
import { mayWrite, mayWriteAll } from "../shared/rights.js";
import { folderOf } from "./names.js";
import { fitsInPath, keyInPath } from "./requests.js";
import { revertTo, undoOnly } from "./revert.js";
import { oldAndNew, whenAndWho } from "./version-parts.js";

/** The keys of a large revision that each click adds. */
const AT_ONCE = 100;
const LEASED_TOO =
  "This includes any keys with a time to live or a lease, which the recent changes hide. To keep the later changes, cancel, and choose Undo only this.";

/** Resolves to the response for a view of changes.js, or throws an error with its `status`. */
export async function readChanges({ node, consistency, prefix, headers, revision }, parameters) {
  if (!fitsInPath(prefix)) throw new Error("a browser cannot put this prefix into a URL.");
  const always = { prefix: true, excerpts: true, consistency, min_revision: revision ?? 0 };
  const route = `/v1/history/${keyInPath(prefix)}`;
  return expectOk(await read(node, route, { ...always, ...parameters }, { headers, quiet: true }));
}

/** `rows` are the first changes of one revision. */
export function makeEntry(rows, view, { desk, open, changed }) {
  const { revision } = rows[0];
  const mayRevert = ({ key, prefix }) => (key ? mayWrite(key) : mayWriteAll(prefix));
  const undo = (keys) => actionButton("Undo only this", () => undoOnly(keys, revision, desk, changed, view.headers));
  const revert = (keys) => {
    const label = view.prefix ? "Revert to before this" : `Revert only ${visible(keys.key ?? keys.prefix)} to before this`;
    const warning = view.query.skip_leased && !keys.key ? LEASED_TOO : "";
    const options = { headers: view.headers, warning };
    return actionButton(label, () => revertTo(keys, revision - 1, desk, changed, options), "minor");
  };
  const buttons = [
    // A lease that has expired does not come back.
    ...(rows[0].expired ? [] : [keysToUndo(rows, view.prefix)]).filter(mayRevert).map(undo),
    ...keysToRevert(rows, view.prefix).filter(mayRevert).map(revert),
  ];

  const lines = el("ul", {}, makeLines(rows, open));
  const entry = el(
    "li",
    {},
    el("div", { class: "version-head" }, whenAndWho(rows[0]), el("small", { class: "quiet" }, `revision ${revision}`), buttons),
    rows.at(-1).omitted ? fold(rows, lines, view, open) : lines,
  );
  entry.update = () => buttons.forEach((button) => (button.hidden = revision <= view.oldestRevision));
  return entry;
}

/** As few keys as are known to cover the revision: the user may not write more, and a member compares them all. */
function keysToUndo(rows, prefix) {
  if (rows.at(-1).omitted || rows.some((row) => row.keyEncoding)) return { prefix };
  if (rows.length === 1) return { key: rows[0].key };
  const folder = folderOf(rows[0].key);
  return { prefix: folder.startsWith(prefix) && rows.every(({ key }) => key.startsWith(folder)) ? folder : prefix };
}

/** The page never reverts the whole store, so there it offers the folders of these keys. */
function keysToRevert(rows, prefix) {
  if (prefix) return [{ prefix }];
  const names = new Set(rows.filter((row) => !row.keyEncoding).map((row) => topFolderOrKey(row.key)));
  return [...names].map((name) => (name.endsWith("/") ? { prefix: name } : { key: name }));
}

function topFolderOrKey(key) {
  return key.match(/^\/*[^/]*\/?/)[0];
}

function makeLines(rows, open) {
  return rows.map((row) =>
    el(
      "li",
      {},
      row.keyEncoding ? `${row.key} (base64)` : actionButton(visible(row.key), () => open(row.key), "changed-key"),
      " ",
      describe(row),
      row.lease && el("i", {}, " (expires with its lease)"),
    ),
  );
}

function describe({ deleted, version, excerpt, differences }) {
  if (deleted) return el("b", {}, "deleted");
  if (!differences) return visible(`${version === 1 ? "created: " : ""}${excerpt}`);
  return differences.flatMap(({ path, from, to }, place) => {
    const sign = from === undefined ? "+" : to === undefined ? "-" : "";
    return [place > 0 && ", ", path !== undefined && visible(`${sign}${path} `), ...oldAndNew(from, to)];
  });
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
  });

  const details = el("details", {}, el("summary", {}, sum.filter(Boolean).join(", ")), lines, more);
  details.addEventListener("toggle", () => more.click(), { once: true });
  return details;
}
