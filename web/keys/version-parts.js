// The parts that every list of versions shows alike: when a change was made, by whom, and what it has replaced.

import { el, timestamp, visible } from "../shared/dom.js";

/** The time and the author of a row of /v1/history, as far as they are known. */
export function whenAndWho({ time, user, expired }) {
  return [
    time && el("time", { datetime: time }, timestamp(time)),
    // The element keeps a name in a right-to-left script from reordering the words around it.
    user !== undefined && el("span", { class: "author" }, "by ", el("bdi", {}, visible(user))),
    expired && el("span", { class: "author" }, "lease expired"),
  ];
}

/** An old and a new value, of which one may be missing. The old one is struck through. */
export function oldAndNew(from, to) {
  const both = from !== undefined && to !== undefined;
  return [
    from !== undefined && el("del", {}, visible(from)),
    both && " → ",
    to !== undefined && el("ins", {}, visible(to)),
  ];
}
