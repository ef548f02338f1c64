// Buttons for all keys of a folder: save them as a file, store the keys of a file, revert them, delete them.
// The file is that of `bellwether export --output jsonl`: a line for each key, with its value as it was stored.

import { actionButton } from "../shared/action.js";
import { askFirst, reportErrors, tell } from "../shared/dialog.js";
import { el, plural, saveFile, visible } from "../shared/dom.js";
import { ask, expectOk, failure, nextPage, sameCluster, why } from "../shared/http.js";
import { atLeast, read } from "../shared/read.js";
import { makeAttempts } from "./attempts.js";
import { importFile } from "./import.js";
import { folderOf } from "./names.js";
import { revertAll } from "./revert.js";
import { mayReadAll, mayWriteAll } from "../shared/rights.js";
import { rawItems, rawMember } from "./text.js";

/** The most keys that one request may have. */
const PAGE = 10_000;
const WRITTEN_MEANWHILE =
  'Nothing was deleted, because a key with this prefix was written after this dialog opened. Close it, and look at the recent changes. To delete keys that keep changing, use "bellwether del --prefix".';

/** `prefixOf()` returns the prefix that is shown, and `then()` shows the keys again. */
export function makeFolderButtons(desk, prefixOf, then) {
  const file = el("input", {
    type: "file",
    accept: ".json,.jsonl",
    hidden: true,
    "aria-label": "File to import",
    onchange: async () => {
      const [chosen] = file.files;
      // Without this, the browser ignores a second choice of the same file.
      file.value = "";
      await importFile(chosen, folderOf(prefixOf()), desk);
      then();
    },
  });
  const remove = actionButton("Delete all…", () => reportErrors(() => deleteAll(prefixOf(), desk, then)), "danger");
  const load = actionButton("Import…", () => file.click());
  const save = actionButton("Export", () => exportAll(prefixOf(), desk));
  const revert = actionButton("Revert…", () => revertAll(prefixOf(), desk, then));
  const element = el("div", { class: "buttons" }, save, load, revert, remove, file);
  return {
    element,
    update() {
      const [mayRead, mayWrite] = [mayReadAll(prefixOf()), mayWriteAll(prefixOf())];
      save.hidden = !mayRead;
      load.hidden = !mayWrite;
      // The page never deletes or reverts the whole store. Both buttons read the keys first.
      remove.hidden = revert.hidden = !mayRead || !mayWrite || prefixOf() === "";
    },
  };
}

async function exportAll(prefix, desk) {
  const lines = [];
  const counts = { unnamed: 0, queued: 0, leased: 0 };
  let [place, headers, warning] = [{}, {}, ""];
  while (place) {
    const reply = await read(desk.node(), "/v1/keys", { prefix, limit: PAGE, ...place }, { headers });
    if (!reply.ok) return tell(`The export failed: ${why(reply)}`, false);
    warning ||= reply.warning;
    for (const row of rawItems(reply.text, "keys")) {
      const { key, keyEncoding, lease } = JSON.parse(row);
      if (keyEncoding) counts.unnamed++;
      else if (lease && key.endsWith(`/${lease.replace(/^0+/, "")}`)) counts.queued++;
      else {
        lines.push(lineOf(row, folderOf(prefix).length));
        if (lease) counts.leased++;
      }
    }
    const next = nextPage(reply.json);
    // All pages show the same revision.
    const { revision } = reply.json;
    [place, headers] = [next && { ...next, revision, ...atLeast(revision) }, sameCluster(reply)];
  }
  const name = `${folderOf(prefix).split("/").at(-2) ?? "keys"}.jsonl`;
  saveFile(name, new Blob(lines));
  const notes = [
    `${name}: ${plural(lines.length, "key")}`,
    counts.unnamed && `${plural(counts.unnamed, "key")} whose name is not text left out`,
    counts.queued && `${plural(counts.queued, "key")} of locks or elections left out`,
    counts.leased && `An import skips the ${plural(counts.leased, "key")} with a lease`,
    warning,
  ];
  tell(notes.filter(Boolean).join(". "), !warning);
}

/** A key as a line of the file. */
function lineOf(row, cut) {
  const { key, encoding, lease } = JSON.parse(row);
  const raw = rawMember(row, "value");
  // A value with several lines is stored as it is, but as a text.
  const [value, how] = !encoding && /[\r\n]/.test(raw) ? [JSON.stringify(raw), "text"] : [raw, encoding];
  const rest = `${how ? `,"encoding":"${how}"` : ""}${lease ? `,"lease":"${lease}"` : ""}`;
  return `{"key":${JSON.stringify(key.slice(cut))},"value":${value}${rest}}\n`;
}

async function deleteAll(prefix, desk, then) {
  // The user decides by this count, so a member's own data must not stand in for it.
  const path = `/v1/keys?${new URLSearchParams({ prefix, limit: 1, keys_only: true, consistency: "linearizable" })}`;
  const counted = expectOk(await ask(desk.node(), path), "Cannot count the keys");
  const { count, revision } = counted.json;
  if (count === 0) return tell("Nothing to delete.");

  // A key that was created meanwhile fails the condition, too.
  const query = new URLSearchParams({ prefix, since: revision, ...desk.writeOptions() });
  const send = makeAttempts();
  const submit = async () => {
    const reply = await send(desk.node(), `/v1/keys?${query}`, { method: "DELETE", headers: sameCluster(counted) });
    then();
    if (!reply.ok) throw new Error(reply.status === 412 ? WRITTEN_MEANWHILE : failure(reply, "The folder", "deleted"));
    const { deleted } = reply.json;
    tell(deleted === count ? `${plural(count, "key")} deleted.` : "All keys are deleted. Some were already gone.");
  };
  await askFirst({
    title: `Delete ${plural(count, "key")}?`,
    text: `This deletes all keys that begin with ${visible(prefix)}. Their history stays readable until it is compacted.`,
    button: `Delete ${plural(count, "key")}`,
    danger: true,
    submit,
  });
}
