// Buttons for all keys of a folder: save them as a file, store the keys of a file, revert them, delete them.
// The file is that of `bellwether export --format jsonl`: a line for each key, with its value as it was stored.

import { actionButton, perform } from "../shared/action.js";
import { askFirst, tell } from "../shared/dialog.js";
import { el, plural, saveFile } from "../shared/dom.js";
import { ask, nextPage, sameCluster, why } from "../shared/http.js";
import { folderOf } from "./names.js";
import { revertAll } from "./revert.js";
import { mayReadAll, mayWriteAll } from "../shared/rights.js";
import { rawItems, rawMember, rawMembers } from "./text.js";

/** The most keys that one request may have, and bytes enough for the largest value. */
const PAGE = 10_000;
const MAX_OPERATIONS = 128;
const MAX_BATCH = 1_400_000;

/** `prefixOf()` returns the prefix that is shown, and `then()` shows the keys again. */
export function makeFolderButtons(desk, prefixOf, then) {
  const file = el("input", {
    type: "file",
    accept: ".json,.jsonl",
    hidden: true,
    "aria-label": "File to import",
    onchange: async () => {
      await importFile(file.files[0], folderOf(prefixOf()), desk);
      // Without this, the browser ignores a second choice of the same file.
      file.value = "";
      then();
    },
  });
  const remove = actionButton("Delete all…", () => deleteAll(prefixOf(), desk, then), "danger");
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
  let leftOut = 0;
  let [place, headers] = [{}, {}];
  while (place) {
    const query = new URLSearchParams({ prefix, limit: PAGE, ...place });
    const reply = await ask(desk.node(), `/v1/keys?${query}`, { headers });
    if (!reply.ok) return tell(`The export failed: ${why(reply)}`, false);
    for (const row of rawItems(reply.text, "keys")) {
      const line = lineOf(row, folderOf(prefix).length);
      if (line) lines.push(line);
      else leftOut++;
    }
    const next = nextPage(reply.json);
    // All pages show the same revision.
    [place, headers] = [next && { ...next, revision: reply.json.revision }, sameCluster(reply)];
  }
  const name = `${folderOf(prefix).split("/").at(-2) ?? "keys"}.jsonl`;
  saveFile(name, new Blob(lines));
  tell(
    `${name}: ${plural(lines.length, "key")}${leftOut ? `. ${plural(leftOut, "key")} whose name is not text left out` : ""}`,
  );
}

/** A key as a line of the file, or null if its name is not text. */
function lineOf(row, cut) {
  const { key, keyEncoding, encoding } = JSON.parse(row);
  if (keyEncoding) return null;
  const raw = rawMember(row, "value");
  // A value with several lines is stored as it is, but as a text.
  const [value, how] = !encoding && /[\r\n]/.test(raw) ? [JSON.stringify(raw), "text"] : [raw, encoding];
  return `{"key":${JSON.stringify(key.slice(cut))},"value":${value}${how ? `,"encoding":"${how}"` : ""}}\n`;
}

async function importFile(file, folder, desk) {
  let puts;
  try {
    puts = readPuts(await file.text(), file.name, folder);
  } catch (error) {
    return tell(`Cannot read ${file.name}: ${error.message}`, false);
  }
  const count = plural(puts.length, "key");
  const sure = await askFirst({
    title: `Import ${count}${folder && ` into ${folder}`}?`,
    text: "Keys with the same names get the new values, and lose their time to live.",
    button: `Import ${count}`,
  });
  if (!sure) return;
  let done = 0;
  for (const batch of batches(puts)) {
    const path = `/v1/txn?${new URLSearchParams(desk.writeOptions())}`;
    const body = `{"then":[${batch.join(",")}]}`;
    const reply = await ask(desk.node(), path, {
      method: "POST",
      body,
      headers: { "Content-Type": "application/json" },
    });
    if (!reply.ok) return tell(`Imported ${done} of ${count}, then: ${why(reply)}`, false);
    done += batch.length;
  }
  tell(`${count} imported.`);
}

/** The operations that store the keys of a file. A key that the file has twice is an error. */
function readPuts(text, name, folder) {
  const puts = new Map();
  const add = (key, value, encoding) => {
    const put = `{"put":${JSON.stringify(folder + key)},"value":${value}${encoding ? `,"encoding":"${encoding}"` : ""}}`;
    if (puts.has(key)) throw new Error(`the key ${JSON.stringify(key)} appears twice`);
    puts.set(key, put);
  };
  if (/\.(jsonl|ndjson)$/i.test(name)) {
    for (const line of text.split("\n").filter((one) => one.trim())) {
      const { key, encoding } = JSON.parse(line);
      const value = rawMember(line, "value");
      if (typeof key !== "string" || value === undefined) throw new Error(`no key and value in ${line.slice(0, 40)}`);
      add(key, value, encoding);
    }
  } else {
    if (!text.trim().startsWith("{")) throw new Error("it is no JSON object");
    JSON.parse(text);
    addMembers(text, "", add);
  }
  return [...puts.values()];
}

/** As `bellwether import` does: {"db":{"port":1}} stands for the key db/port. */
function addMembers(object, path, add) {
  for (const [name, value] of rawMembers(object)) {
    if (/^\{\s*"/.test(value)) addMembers(value, `${path}${name}/`, add);
    else add(path + name, value);
  }
}

function batches(puts) {
  const all = [[]];
  let size = 0;
  for (const put of puts) {
    const bytes = new Blob([put]).size;
    if (all.at(-1).length === MAX_OPERATIONS || size + bytes > MAX_BATCH) {
      all.push([]);
      size = 0;
    }
    all.at(-1).push(put);
    size += bytes;
  }
  return all.filter((batch) => batch.length > 0);
}

async function deleteAll(prefix, desk, then) {
  const query = new URLSearchParams({ prefix, limit: 1, keys_only: true });
  const reply = await ask(desk.node(), `/v1/keys?${query}`);
  if (!reply.ok) return tell(`Cannot count the keys: ${why(reply)}`, false);
  const count = plural(reply.json.count, "key");
  await perform(
    {
      title: `Delete ${count}?`,
      text: `This deletes all keys that begin with ${prefix}. Their history stays readable until it is compacted.`,
      button: `Delete ${count}`,
      danger: true,
    },
    () => ({
      node: desk.node(),
      path: `/v1/keys?${new URLSearchParams({ prefix, ...desk.writeOptions() })}`,
      method: "DELETE",
      headers: sameCluster(reply),
    }),
    ({ deleted }) => `${plural(deleted, "key")} deleted.`,
    then,
  );
}
