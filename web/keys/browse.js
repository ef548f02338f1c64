// The list of keys, as folders or flat, one page at a time.
// A million keys must cost no more than a few: only names and the beginnings of values are fetched, 100 at once,
// and a folder is skipped as soon as it is known, however much is in it.

import { el, plural, reconcile, setText, visible } from "../shared/dom.js";
import { folderOf, makeFolderButtons } from "./folder.js";
import { ask, nextPage, why } from "../shared/http.js";
import { mayReadAll, readablePrefix } from "../shared/rights.js";

const PAGE = 100;
/** How many requests one page of folders may take. */
const MAX_STEPS = 12;
/** A folder with a longer name is not skipped. A request's head has 64 KiB, and a character can take nine in a URL. */
const MAX_START = 4096;

/** The first key after a folder. The name of the folder ends with a slash. */
function behindFolder(folder) {
  return `${folder.slice(0, -1)}0`;
}

/** `start` has the parameter that says where the page begins. */
async function fetchKeys(node, prefix, start) {
  const query = new URLSearchParams({ prefix, limit: PAGE, excerpts: true, consistency: "stale", ...start });
  const reply = await ask(node, `/v1/keys?${query}`, { quiet: true });
  if (reply.status === 403) throw new Error("Permission denied. Enter a prefix that your role may read.");
  if (!reply.ok) throw new Error(why(reply));
  return reply.json;
}

async function fetchFlat(node, prefix, start) {
  const page = await fetchKeys(node, prefix, start);
  return { rows: page.keys, next: nextPage(page), count: page.count, revision: page.revision };
}

/** At least a page of rows, if there are so many: {rows, next, count, revision}. A row is a key or {folder, count}. */
async function fetchFolders(node, prefix, start) {
  const rows = [];
  let [next, total, revision] = [start, null, 0];
  /** The folder that was skipped last. Its size is what the count falls by. */
  let skipped = null;
  for (let step = 0; step < MAX_STEPS && rows.length < PAGE; step++) {
    const page = await fetchKeys(node, prefix, next);
    total ??= page.count;
    revision = page.revision;
    if (skipped) skipped.row.count = skipped.left - page.count;
    const read = readFolders(page, prefix, rows);
    skipped = read.skipped;
    next = read.next;
    if (!next) break;
  }
  return { rows, next, count: total, revision };
}

/** Adds a page's keys and folders to the rows. */
function readFolders({ keys, count, more, ...place }, prefix, rows) {
  for (let index = 0; index < keys.length; index++) {
    const { key, keyEncoding } = keys[index];
    const slash = keyEncoding ? -1 : key.indexOf("/", prefix.length);
    if (slash < 0) {
      rows.push(keys[index]);
      continue;
    }
    const folder = key.slice(0, slash + 1);
    if (rows.at(-1)?.folder !== folder) rows.push({ folder, count: 0 });
    const row = rows.at(-1);
    const begin = index;
    while (keys[index + 1]?.key.startsWith(folder)) index++;
    row.count += index + 1 - begin;
    if (index === keys.length - 1 && more && folder.length <= MAX_START) {
      return { next: { start: behindFolder(folder) }, skipped: { row, left: count - begin } };
    }
  }
  return { next: nextPage(place), skipped: null };
}

/** `open(key)` is called for the key that the user selects. */
export function makeBrowser(desk, open) {
  const search = el("input", {
    type: "search",
    placeholder: "Prefix",
    "aria-label": "Prefix",
    spellcheck: "false",
    autocomplete: "off",
    oninput: () => {
      clearTimeout(typing);
      typing = setTimeout(() => show(search.value), 200);
    },
  });
  const flat = el("input", { type: "checkbox", onchange: () => show(search.value) });
  const path = el("nav", { class: "crumbs", "aria-label": "Folder" });
  const rows = el("ul", { class: "keys" });
  const state = el("p", { class: "quiet" });
  const back = el("button", { type: "button", hidden: true, onclick: () => turn(starts.slice(0, -1)) }, "Previous");
  const forth = el("button", { type: "button", hidden: true, onclick: () => turn([...starts, next]) }, "Next");
  const folderButtons = makeFolderButtons(
    desk,
    () => search.value,
    () => load(),
  );
  let typing = null;
  /** Where each page up to this one began. */
  let starts = [{}];
  let next = null;
  /** Only the newest request may draw. */
  let latest = 0;
  let known = { node: null, revision: 0 };
  let selected = null;

  const turn = (to) => {
    starts = to;
    return load();
  };
  const show = (prefix) => {
    search.value = prefix;
    return turn([{}]);
  };

  const load = async () => {
    folderButtons.update();
    const node = desk.node();
    const request = ++latest;
    try {
      const fetchRows = flat.checked ? fetchFlat : fetchFolders;
      const page = await fetchRows(node, search.value, starts.at(-1));
      if (request !== latest) return;
      next = page.next;
      drawRows(page, known.node === node ? known.revision : Infinity);
      known = { node, revision: page.revision };
    } catch (error) {
      if (request !== latest) return;
      // The rows of another prefix must not stay.
      if (!mayReadAll(search.value)) drawRows({ rows: [] });
      setText(state, `Cannot list the keys: ${error.message}`);
    }
  };

  const drawRows = (page, before) => {
    drawCrumbs();
    const folder = folderOf(search.value);
    // A row's name depends on the folder that it is shown in.
    const keyOf = (row) => JSON.stringify([folder, row.folder, row.key]);
    reconcile(
      rows,
      page.rows,
      keyOf,
      (row) => makeRow(row, folder),
      (item, row) => {
        const button = item.firstElementChild;
        setText(button.lastElementChild, row.folder ? plural(row.count, "key") : visible(row.excerpt));
        if (row.folder) return;
        button.setAttribute("aria-current", String(row.key === selected));
        // Keys that were written since the last look light up.
        item.classList.toggle("fresh", row.revision > before);
      },
    );
    back.hidden = starts.length === 1;
    forth.hidden = !page.next;
    setText(
      state,
      page.rows.length > 0 ? plural(page.count, "key") : search.value ? "No keys with this prefix." : "No keys yet.",
    );
  };

  const makeRow = (row, folder) => {
    const shown = row.folder ?? row.key;
    const name = el("span", { class: "key-name" }, visible(shown.slice(folder.length) || shown));
    const pick = () => (row.folder ? show(row.folder) : open(row.key));
    const button = el("button", { type: "button", title: shown, onclick: pick }, name, el("small"));
    if (row.keyEncoding) {
      button.disabled = true;
      button.title = "This key is not UTF-8 text. Clients of etcd can read it.";
    }
    return el("li", { class: row.folder ? "folder" : "key" }, button);
  };

  const drawCrumbs = () => {
    const parts = search.value.split("/").slice(0, -1);
    const crumbs = ["", ...parts.map((_, index) => `${parts.slice(0, index + 1).join("/")}/`)];
    path.hidden = crumbs.length === 1;
    reconcile(
      path,
      crumbs.filter(mayReadAll),
      (crumb) => `${crumb}/`,
      (crumb) => {
        const name = crumb === "" ? "all keys" : `${crumb.split("/").at(-2)}/`;
        return el("button", { type: "button", onclick: () => show(crumb) }, name);
      },
    );
  };

  // A user who may read only some keys begins where they are.
  addEventListener("bellwether-rights", () => {
    if (search.value === "" && readablePrefix()) show(readablePrefix());
    else folderButtons.update();
  });

  return {
    element: el(
      "div",
      { class: "browser" },
      search,
      el("label", { class: "check" }, flat, "flat list"),
      path,
      rows,
      el("div", { class: "pages" }, state, back, forth),
      folderButtons.element,
    ),
    load,
    select(key) {
      selected = key;
      for (const button of rows.querySelectorAll(".key button")) {
        button.setAttribute("aria-current", String(button.title === key));
      }
    },
  };
}
