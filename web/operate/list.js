// A list of the Operate screen that keeps itself current.

import { el, reconcile, setText } from "../shared/dom.js";
import { keepCurrent } from "../shared/live.js";

/**
 * `read()` resolves to {items, note}, or throws. `makeRow(item)` draws an item, and `update(row, item)` the parts that
 * `keyOf(item)` leaves out. A row stays while its key does, so that a poll moves neither the focus nor a selection.
 * The other options are those of keepCurrent().
 */
export function makeList({ read, makeRow, keyOf = (item) => JSON.stringify(item), update, empty, ...polling }) {
  const rows = el("ul", { class: "rows" });
  const state = el("p", { class: "quiet" });
  const element = el("div", {}, rows, state);
  const show = (items, text) => {
    reconcile(rows, items, keyOf, makeRow, update);
    setText(state, text);
  };
  const refresh = async () => {
    const { items, note = "" } = await read();
    show(items, items.length > 0 ? note : empty);
  };
  return { element, rows, load: keepCurrent(element, { refresh, explain: (text) => show([], text), ...polling }) };
}
