// The second screen: the keys on the left, the open one on the right, the replies below it.

import { makeBrowser } from "./browse.js";
import { makeDesk } from "./requests.js";
import { el } from "../shared/dom.js";
import { makeEditor } from "./editor.js";

/** Lists are read again at most this often, and only when the member has applied something. */
const LOOK_EVERY_MS = 1000;

export function makeKeysScreen(section) {
  const open = (key) => (location.hash = key === null ? "#keys" : `#keys/${encodeURIComponent(key)}`);
  const desk = makeDesk();
  const browser = makeBrowser(desk, open);
  const editor = makeEditor(desk, open, browser.load);
  /** The member from which the list was read, and its revision. */
  let looked = "";
  let isBusy = false;

  section.append(
    el(
      "div",
      { class: "title-row" },
      el("h1", {}, "Keys"),
      el(
        "button",
        {
          type: "button",
          class: "to-write",
          onclick: () => (location.hash === "#keys" ? editor.show(null) : open(null)),
        },
        "New key",
      ),
    ),
    desk.element,
    el(
      "div",
      { class: "columns keys-columns" },
      browser.element,
      el("div", { class: "stack" }, editor.element, el("h2", {}, "Replies"), desk.replies),
    ),
  );

  const look = async () => {
    const node = desk.node();
    const now = `${node?.name} ${node?.says?.revision}`;
    if (isBusy || section.hidden || document.hidden || !node?.says || now === looked) return;
    isBusy = true;
    looked = now;
    await Promise.all([browser.load(), editor.follow()]).finally(() => (isBusy = false));
  };
  setInterval(look, LOOK_EVERY_MS);
  // The new user may have other permissions.
  addEventListener("bellwether-rights", () => (looked = ""));

  return {
    /** An empty text stands for no key. */
    async open(key) {
      desk.update();
      browser.select(key || null);
      look();
      await editor.show(key || null);
    },
    update() {
      desk.update();
      // The list is read as soon as a member has answered.
      if (looked === "") look();
    },
  };
}
