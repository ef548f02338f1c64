// The list of keys, as folders or flat, one page at a time.
// A million keys must cost no more than a few: only names and the beginnings of values are fetched, 100 at once,
// and a folder is skipped as soon as it is known, however much is in it.

import { el, plural, reconcile, setText, visible } from "../shared/dom.js";
import { ask, nextPage, why } from "../shared/http.js";
import { mayReadAll } from "../shared/rights.js";
import { makeFolderButtons } from "./folder.js";
import { makeList } from "./list.js";
import { folderOf, shorten } from "./names.js";

const PAGE = 100;
/** How many requests one page of folders may take. */
const MAX_STEPS = 12;
/** A folder with a longer name is not skipped. A request's head has 64 KiB, and a character can take nine in a URL. */
const MAX_START = 4096;
/** The pause after which a typed prefix is applied. */
const TYPING_MS = 200;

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

/**
 * `go(change, how)` moves the screen to another place, as in keys.js, and then calls `show()` here. So every
 * change of the prefix passes through the URL.
 */
export function makeBrowser(desk, go) {
  let [prefix, isFlat] = ["", false];
  let typing = null;
  /** Where each page up to this one began. */
  let starts = [{}];
  let next = null;
  /** Only the newest request may draw. */
  let latest = 0;
  let known = { node: null, revision: 0 };
  /** What to do once the rows are drawn. A refresh may overtake the request that the user has caused. */
  let afterDraw = null;

  const search = el("input", {
    type: "search",
    placeholder: "Prefix",
    "aria-label": "Prefix",
    spellcheck: "false",
    autocomplete: "off",
    oninput: () => {
      clearTimeout(typing);
      typing = setTimeout(applyTyped, TYPING_MS);
    },
    // A button that is pressed next must act on the prefix that the field shows.
    onblur: () => applyTyped(),
    onkeydown: ({ key, isComposing }) => {
      if (isComposing || !["ArrowDown", "Enter"].includes(key)) return;
      const enterList = () => document.activeElement === search && list.focus();
      if (known.prefix === search.value) enterList();
      else afterDraw = enterList;
      applyTyped();
    },
  });
  const flat = el("input", { type: "checkbox", onchange: () => go({ isFlat: flat.checked }) });
  const path = el("nav", { class: "crumbs", "aria-label": "Folder" });
  const list = makeList(
    (row, byKeyboard) => (row.folder ? enter(row.folder) : go({ key: row.key }, { edits: byKeyboard })),
    () => {
      const parent = folderOf(prefix.slice(0, -1));
      if (prefix !== "" && mayReadAll(parent)) enter(parent, prefix);
    },
  );
  const state = el("p", { class: "quiet" });
  const back = el("button", { type: "button", hidden: true, onclick: () => turn(starts.slice(0, -1)) }, "Previous");
  const forth = el("button", { type: "button", hidden: true, onclick: () => turn([...starts, next]) }, "Next");
  const folderButtons = makeFolderButtons(
    desk,
    () => prefix,
    () => load(),
  );

  const applyTyped = () => {
    if (typing === null) return;
    clearTimeout(typing);
    typing = null;
    return go({ prefix: search.value }, { isTyped: true });
  };

  const focus = (name) => list.focus(name) || search.focus();

  /** Opens a folder, and focuses its row `name`, or the first one. */
  const enter = (folder, name) => {
    if (folder === prefix) return focus();
    afterDraw = () => isFocusFree() && focus(name);
    go({ prefix: folder });
  };
  /** The user may have moved on to the editor while the rows were loading. */
  const isFocusFree = () => document.activeElement === document.body || element.contains(document.activeElement);

  const turn = (to) => {
    starts = to;
    afterDraw = () => {
      list.rewind();
      // The first and the last page hide the button that was pressed.
      if (isFocusFree() && (document.activeElement === document.body || document.activeElement.hidden)) focus();
    };
    load();
  };

  const load = async () => {
    folderButtons.update();
    drawCrumbs();
    const node = desk.node();
    const request = ++latest;
    try {
      const page = await (isFlat ? fetchFlat : fetchFolders)(node, prefix, starts.at(-1));
      if (request !== latest) return;
      drawPage(page, known.node === node ? known.revision : Infinity);
      known = { node, revision: page.revision, prefix };
    } catch (error) {
      if (request !== latest) return;
      // The rows of another prefix must not stay.
      if (known.prefix !== prefix || !mayReadAll(prefix)) drawPage({ rows: [] });
      setText(state, `Cannot list the keys: ${error.message}`);
    }
    afterDraw?.();
    afterDraw = null;
  };

  const drawPage = (page, seen) => {
    const hadFocus = list.hasFocus();
    list.draw(page.rows, folderOf(prefix), seen);
    if (hadFocus && page.rows.length === 0) search.focus();

    next = page.next;
    back.hidden = starts.length === 1;
    forth.hidden = !next;
    const nothing = prefix ? "No keys with this prefix." : "No keys yet.";
    setText(state, page.rows.length > 0 ? plural(page.count, "key") : nothing);
  };

  const drawCrumbs = () => {
    const parts = prefix.split("/").slice(0, -1);
    const crumbs = ["", ...parts.map((_, index) => `${parts.slice(0, index + 1).join("/")}/`)];
    path.hidden = crumbs.length === 1;
    reconcile(
      path,
      crumbs.filter(mayReadAll),
      (crumb) => `${crumb}/`,
      (crumb) => {
        const [name] = shorten([crumb === "" ? "all keys" : `${crumb.split("/").at(-2)}/`]);
        return el("button", { type: "button", title: crumb || null, onclick: () => enter(crumb) }, visible(name));
      },
    );
  };

  const element = el(
    "div",
    { class: "browser" },
    el("div", { class: "filter" }, search, el("label", { class: "check" }, flat, "flat list")),
    path,
    list.element,
    el("div", { class: "pages" }, state, back, forth),
    folderButtons.element,
  );
  list.element.hidden = true;
  addEventListener("bellwether-rights", folderButtons.update);

  return {
    element,
    load,
    focus,
    async show(place) {
      list.select(place.key);
      if (place.prefix === prefix && place.isFlat === isFlat) return;
      ({ prefix, isFlat } = place);
      clearTimeout(typing);
      typing = null;
      if (search.value !== prefix) search.value = prefix;
      flat.checked = isFlat;
      starts = [{}];
      await load();
    },
  };
}
