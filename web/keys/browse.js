// The list of keys with its controls: as folders, flat, or the matches of a search. pages.js and search.js read the rows.

import { el, reconcile, setText, visible } from "../shared/dom.js";
import { mayPass } from "../shared/http.js";
import { makeWarning } from "../shared/read.js";
import { mayReadAll, readablePrefixes } from "../shared/rights.js";
import { makeFolderButtons } from "./folder.js";
import { makeList } from "./list.js";
import { folderOf, shorten } from "./names.js";
import { readPage } from "./pages.js";
import { searchKeys } from "./search.js";

/** The pause after which a typed prefix or search is applied. */
const TYPING_MS = 200;
/** Refreshes send at most a dozen requests a second on average, however many large folders a page has. */
const REST_PER_REQUEST_MS = 80;

/**
 * `go(change, how)` moves the screen to another place, as in keys.js, and then calls `show()` here. So every
 * change of the prefix passes through the URL.
 */
export function makeBrowser(desk, go) {
  let [prefix, isFlat, search] = ["", false, ""];
  /** The input that is not applied yet, as {change, timer}. */
  let typing = null;
  /** Where each page up to this one began. It is a new array whenever the list must show other rows. */
  let starts = [null];
  let next = null;
  /** Only the newest load may draw, or send more requests. */
  let latest = 0;
  let loading = null;
  /** The error of the last load, or null. */
  let failure = null;
  /** The origin of the rows that are drawn. */
  let known = { node: null, revision: 0, starts: null };
  /** What to do once the rows are drawn. Another load may overtake the one that the user has caused. */
  let afterDraw = null;

  /** A field for one part of the place. */
  const makeField = (part, label) =>
    el("input", {
      type: "search",
      placeholder: label,
      "aria-label": label,
      spellcheck: "false",
      autocomplete: "off",
      oninput: ({ target }) => {
        latest++;
        clearTimeout(typing?.timer);
        typing = { change: { [part]: target.value }, timer: setTimeout(applyTyped, TYPING_MS) };
      },
      // A button that is pressed next must act on the prefix that the field shows.
      onblur: () => applyTyped(),
      onkeydown: ({ key, isComposing, target }) => {
        if (isComposing || !["ArrowDown", "Enter"].includes(key)) return;
        const enterList = () => document.activeElement === target && list.focus();
        if (typing === null && known.starts === starts) enterList();
        else afterDraw = enterList;
        applyTyped();
      },
    });
  const prefixField = makeField("prefix", "Prefix");
  const searchField = makeField("search", "Search names");
  const flat = el("input", { type: "checkbox", onchange: () => go({ isFlat: flat.checked }) });
  const path = el("nav", { class: "crumbs", "aria-label": "Folder" });
  const roots = el("nav", { class: "crumbs", "aria-label": "Folders that you may read", hidden: true });
  const list = makeList(
    (row, byKeyboard) => (row.folder ? enter(row.folder) : go({ key: row.key }, { edits: byKeyboard })),
    () => {
      const parent = folderOf(prefix.slice(0, -1));
      if (prefix !== "" && mayReadAll(parent)) enter(parent, prefix);
    },
  );
  const warning = makeWarning();
  const state = el("p", { class: "quiet" });
  const back = el("button", { type: "button", hidden: true, onclick: () => turn(starts.slice(0, -1)) }, "Previous");
  const forth = el("button", { type: "button", hidden: true, onclick: () => turn([...starts, next]) }, "Next");
  const folderButtons = makeFolderButtons(
    desk,
    () => prefix,
    () => load(),
  );

  const isShown = (place) => place.prefix === prefix && place.isFlat === isFlat && place.search === search;

  const applyTyped = () => {
    if (typing === null) return;
    const { change, timer } = typing;
    clearTimeout(timer);
    typing = null;
    // Typing has stopped the load, even if the text ends up the same.
    return isShown({ prefix, isFlat, search, ...change }) ? load() : go(change, { isTyped: true });
  };

  const focus = (name) => list.focus(name) || (search ? searchField : prefixField).focus();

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

  const load = () => (loading = readAndDraw());

  const readAndDraw = async () => {
    folderButtons.update();
    drawCrumbs();
    const node = desk.node();
    const request = ++latest;
    const isRedraw = known.starts === starts;
    const seen = known.node === node ? known.revision : Infinity;
    const wanted = { prefix, isFlat, search, consistency: desk.consistency() };
    const pages = search ? searchKeys(node, wanted) : readPage(node, wanted, starts.at(-1));
    failure = null;
    try {
      for await (const page of pages) {
        if (request !== latest) return;
        // Rows that are already there must not vanish and come back.
        if (page.isPartial && isRedraw) continue;
        drawPage(page, seen);
        known = { node, revision: page.revision, requests: page.requests, starts };
      }
    } catch (error) {
      if (request !== latest) return;
      failure = error;
      // The rows of another place must not stay.
      if (known.starts !== starts || !mayReadAll(prefix)) drawPage({ rows: [], summary: "" });
      setText(state, `Cannot ${search ? "finish the search" : "list the keys"}: ${error.message}`);
    }
    afterDraw?.();
    afterDraw = null;
  };

  /**
   * Follows the writes of other clients, except in a search, which would read all names again for each. Resolves to
   * false if it should be called again although the store has not changed.
   */
  const refresh = async () => {
    if (!search) await loading;
    if (search && !failure && !warning.isShown()) return true;
    await load();
    await new Promise((resolve) => setTimeout(resolve, (known.requests ?? 0) * REST_PER_REQUEST_MS));
    return !(failure && mayPass(failure));
  };

  const drawPage = (page, seen) => {
    const hadFocus = list.hasFocus();
    list.draw(page.rows, folderOf(prefix), seen);
    if (hadFocus && page.rows.length === 0) focus();

    next = page.next;
    back.hidden = starts.length === 1;
    forth.hidden = !next;
    setText(state, page.summary);
    warning.show(page.warning);
  };

  /** A user who may not list the top has no other way to learn of these folders. */
  const drawRoots = () => {
    const prefixes = readablePrefixes();
    roots.hidden = prefixes.length < (mayReadAll(prefix) ? 2 : 1);
    const label = el("span", { class: "quiet" }, "You may read");
    const makeButton = (root) => el("button", { type: "button", onclick: () => enter(root) }, visible(root));
    reconcile(roots, [null, ...prefixes], (root) => JSON.stringify(root), (root) => (root === null ? label : makeButton(root)));
  };

  const drawCrumbs = () => {
    drawRoots();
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
    el("div", { class: "filter" }, prefixField, searchField, el("label", { class: "check" }, flat, "flat list")),
    roots,
    path,
    warning.element,
    list.element,
    el("div", { class: "pages" }, state, back, forth),
    folderButtons.element,
  );
  list.element.hidden = true;
  addEventListener("bellwether-rights", () => (folderButtons.update(), drawCrumbs()));

  return {
    element,
    load,
    refresh,
    mayBeOld: warning.isShown,
    focus,
    async show(place) {
      list.select(place.key);
      if (isShown(place)) return;
      ({ prefix, isFlat, search } = place);
      clearTimeout(typing?.timer);
      typing = null;
      if (prefixField.value !== prefix) prefixField.value = prefix;
      if (searchField.value !== search) searchField.value = search;
      flat.checked = isFlat;
      // Below matches, "Delete all" would seem to mean them, but it acts on the whole prefix.
      folderButtons.element.hidden = flat.disabled = search !== "";
      starts = [null];
      await load();
    },
  };
}
