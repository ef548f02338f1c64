// The Keys screen: the list on the left, and on the right the open key, the controls for experts and the recent changes.
// The URL holds the screen's place (address.js), so reload, Back and Forward restore the folder and the key.

import { el } from "../shared/dom.js";
import { isLeaderless } from "../shared/read.js";
import { mayReadAll, readablePrefixes } from "../shared/rights.js";
import { addressOf, readAddress } from "./address.js";
import { makeBrowser } from "./browse.js";
import { makeChanges } from "./changes.js";
import { makeEditor } from "./editor.js";
import { folderOf } from "./names.js";
import { makeDesk } from "./requests.js";

/** Lists are read again at most this often, and only when the result may differ. */
const POLL_INTERVAL_MS = 1000;

export function makeKeysScreen(section) {
  /** {key, prefix, isFlat, search}. The key is undefined until the screen is opened. */
  let place = { key: undefined, prefix: "", isFlat: false, search: "" };
  /** Whether the place was reached by typing a prefix or a search. */
  let wasTyped = false;
  /** Whether a change of the URL waits for the user's answer, which then holds for later changes, too. */
  let isAsking = false;

  const show = (wanted) => {
    // Opening a folder must not discard what the user has typed into the editor.
    const isOtherKey = wanted.key !== place.key;
    place = wanted;
    editor.setFolder(folderOf(place.prefix));
    changes.show(place.prefix);
    return Promise.all([browser.show(place), isOtherKey && editor.show(place.key)]);
  };

  /** Changes a part of the place. With `edits`, the focus moves on to the editor. */
  const go = async (change, { edits = false, isTyped = false, replaces = isTyped && wasTyped } = {}) => {
    // Without an edit, nothing may wait here: the caller's next step expects the new place.
    if ("key" in change && editor.wouldLose(change.key) && !(await editor.confirmDiscard())) return;
    const wanted = { ...place, ...change };
    const address = addressOf(wanted);
    // A write may end after the user has left the screen, and must not change the URL then.
    const isNew = !section.hidden && address !== addressOf(place);
    // All keystrokes in a row make one entry in the history.
    if (isNew) history[replaces ? "replaceState" : "pushState"](null, "", address);
    wasTyped = isTyped;

    const focused = document.activeElement;
    await show(wanted);
    if (place !== wanted) return;
    if ("key" in change) editor.reveal();
    if (edits && document.activeElement === focused) editor.focus();
  };

  const desk = makeDesk();
  const browser = makeBrowser(desk, go);
  const editor = makeEditor(desk, { open: (key) => go({ key }), changed: browser.load, leave: browser.focus });
  const changes = makeChanges(desk, {
    open: (key) => go({ key }).then(editor.revealHistory),
    changed: browser.load,
  });
  const newKey = async () => {
    if (editor.isEdited() && !(await editor.confirmDiscard())) return;
    editor.startNewKey();
    go({ key: null }, { edits: true });
  };

  section.append(
    el(
      "div",
      { class: "title-row" },
      el("h1", {}, "Keys"),
      el(
        "div",
        { class: "buttons" },
        el("button", { type: "button", onclick: changes.reveal }, "Recent changes"),
        el("button", { type: "button", class: "to-write", onclick: newKey }, "New key"),
      ),
    ),
    el(
      "div",
      { class: "columns keys-columns" },
      browser.element,
      el("div", { class: "stack" }, editor.element, desk.element, changes.element),
    ),
  );

  // Each part follows the store by itself, so that a slow list does not delay the open key. `looked` is the desk's
  // state at the last read. A read that resolves to false is repeated, and so is one that a leader can confirm now.
  const parts = [browser, editor, changes].map(({ refresh, mayBeOld }) => ({ refresh, mayBeOld, looked: "", isBusy: false }));
  const refreshPart = async (part) => {
    const [node, now] = [desk.node(), desk.state()];
    const isDue = now !== part.looked || (part.mayBeOld() && !isLeaderless(node));
    if (part.isBusy || section.hidden || document.hidden || !node.says || !isDue) return;
    part.isBusy = true;
    part.looked = now;
    if ((await part.refresh().finally(() => (part.isBusy = false))) === false) part.looked = null;
  };
  const refresh = () => parts.forEach(refreshPart);
  setInterval(refresh, POLL_INTERVAL_MS);

  /** A user who may read only some keys begins where they are. */
  const findReadable = () => {
    const [prefix] = readablePrefixes();
    const isChosen = place.prefix !== folderOf(place.key ?? "");
    if (!section.hidden && !isChosen && prefix && !mayReadAll(place.prefix)) go({ prefix }, { replaces: true });
  };
  addEventListener("bellwether-rights", () => {
    // The new user may have other permissions.
    for (const part of parts) part.looked = "";
    findReadable();
  });

  return {
    async open() {
      desk.update();
      wasTyped = false;
      if (isAsking) return;
      let staysAtEdit = editor.wouldLose(readAddress(location.hash).key);
      // The tab of this screen names no key, and leads back to the edit.
      if (staysAtEdit && location.hash !== "#keys") {
        isAsking = true;
        staysAtEdit = !(await editor.confirmDiscard());
        isAsking = false;
      }
      const wanted = readAddress(location.hash);
      if (staysAtEdit && !section.hidden) history.replaceState(null, "", addressOf(place));
      const shown = staysAtEdit || show(wanted);
      findReadable();
      refresh();
      await shown;
      if (place === wanted && place.key !== null) editor.reveal();
    },
    update() {
      desk.update();
      // The list is read as soon as a member has answered.
      parts.filter(({ looked }) => looked === "").forEach(refreshPart);
    },
  };
}
