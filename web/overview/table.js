// A table of text whose rows are updated in place, so that a selection survives the next poll.

import { el, reconcile, scrollTable, setAttribute, setText } from "../shared/dom.js";

/** `columns` has the class of each column by its heading: "figure" for numbers, "long" for text that may be cut. */
export function makeTable(label, columns) {
  const [names, kinds] = [Object.keys(columns), Object.values(columns)];
  const head = names.map((name, index) => el("th", { scope: "col", class: kinds[index] }, name));
  const body = el("tbody");

  const makeRow = () => {
    const opener = el("button", { type: "button", class: "link", onclick: () => row.open() });
    // On a phone, each cell shows the heading of its column.
    const cells = names.slice(1).map((name, index) => el("td", { class: kinds[index + 1], "data-label": name }));
    const row = el("tr", {}, el("th", { scope: "row", class: kinds[0] }, opener), cells);
    return row;
  };

  /** A row is {cells, open, tone}. Its first cell is a button, and `open()` shows its details. */
  const show = (rows) =>
    reconcile(
      body,
      rows,
      (_, index) => index,
      makeRow,
      (row, { cells, open, tone = null }) => {
        row.open = open;
        setAttribute(row, "class", tone);
        cells.forEach((text, index) => {
          const cell = row.children[index];
          setText(index === 0 ? cell.firstChild : cell, text);
          if (kinds[index] === "long") setAttribute(cell, "title", text);
        });
      },
    );
  return { element: scrollTable(label, "figures", el("tr", {}, head), body), show };
}
