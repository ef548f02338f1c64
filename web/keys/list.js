// Draws one page of keys and folders as a list box: a single tab stop, within which the arrow keys move.

import { el, plural, reconcile, setAttribute, setText, visible } from "../shared/dom.js";
import { shorten } from "./names.js";

/** The rows that Page Up and Page Down skip. */
const LEAP = 10;

const nameOf = (row) => row.folder ?? row.key;

/** `pick(row, byKeyboard)` opens a key or a folder, and `leave()` goes to the parent folder. */
export function makeList(pick, leave) {
  const element = el("ul", { class: "keys", role: "listbox", "aria-label": "Keys and folders", onkeydown: onKey });
  /** The one item that the Tab key reaches. */
  let stop = null;
  let openKey = null;
  let drawnFolder = null;

  const items = () => [...element.children];
  const find = (name) => items().find(({ row }) => nameOf(row) === name);
  const hasFocus = () => element.contains(document.activeElement);

  const moveStop = (item) => {
    if (stop) stop.tabIndex = -1;
    stop = item ?? null;
    if (stop) stop.tabIndex = 0;
  };
  const choose = ({ row }, byKeyboard) => row.keyEncoding || pick(row, byKeyboard);

  function onKey(event) {
    // Alt+Left is the browser's Back.
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    const all = items();
    const here = all.indexOf(event.target);
    const focus = (index) => all[Math.max(0, Math.min(index, all.length - 1))].focus();
    const action = {
      ArrowDown: () => focus(here + 1),
      ArrowUp: () => focus(here - 1),
      PageDown: () => focus(here + LEAP),
      PageUp: () => focus(here - LEAP),
      Home: () => focus(0),
      End: () => focus(all.length),
      Enter: () => choose(event.target, true),
      " ": () => choose(event.target, false),
      ArrowRight: () => event.target.row.folder && choose(event.target, true),
      ArrowLeft: leave,
    }[event.key];
    if (here < 0 || !action) return;
    event.preventDefault();
    action();
  }

  const makeItem = (row) => {
    const item = el(
      "li",
      {
        class: row.folder ? "folder" : "key",
        role: "option",
        tabindex: -1,
        title: row.keyEncoding ? "This key is not UTF-8 text. Clients of etcd can read it." : nameOf(row),
        "aria-disabled": row.keyEncoding && "true",
        onclick: () => choose(item, false),
        onfocus: () => moveStop(item),
      },
      el("span", { class: "key-name" }),
      el("small"),
    );
    return item;
  };

  const markOpenKey = () => {
    for (const item of items()) setAttribute(item, "aria-selected", String(item.row.key === openKey));
  };

  return {
    element,
    hasFocus,
    /** Names are shown without `folder`. Keys that were written after the revision `seen` light up. */
    draw(rows, folder, seen) {
      const [hadFocus, place, isSameFolder] = [hasFocus(), items().indexOf(stop), folder === drawnFolder];
      const names = shorten(rows.map((row) => nameOf(row).slice(folder.length) || nameOf(row)));
      drawnFolder = folder;
      element.hidden = rows.length === 0;
      reconcile(
        element,
        rows.map((row, index) => ({ ...row, shown: names[index] })),
        (row) => JSON.stringify([row.folder, row.key, row.keyEncoding]),
        makeItem,
        (item, row) => {
          item.row = row;
          setText(item.firstElementChild, visible(row.shown));
          setText(item.lastElementChild, row.folder ? plural(row.count, "key") : visible(row.excerpt ?? ""));
          item.classList.toggle("fresh", row.revision > seen);
        },
      );
      markOpenKey();

      // If another client deletes the row with the tab stop, its successor takes over.
      const successor = isSameFolder ? items()[Math.min(place, rows.length - 1)] : find(openKey);
      if (!stop?.isConnected) moveStop(successor ?? items()[0]);
      // A row loses the focus when it moves in the document.
      if (hadFocus && !hasFocus()) stop?.focus({ preventScroll: isSameFolder });
    },
    select(key) {
      openKey = key;
      markOpenKey();
      moveStop(find(key) ?? stop);
    },
    /** Focuses the row with this name, or else the tab stop. Returns false if there are no rows. */
    focus(name) {
      (find(name) ?? stop)?.focus();
      return hasFocus();
    },
    /** Moves the tab stop and the scroll position to the first row. */
    rewind() {
      moveStop(items()[0]);
      element.scrollTop = 0;
    },
  };
}
