// A table of text whose rows are updated in place, so that a selection survives the next poll.

import { el, reconcile, scrollTable, setAttribute, setText } from "../shared/dom.js";

/** `columns` has the class of each column by its heading: "figure" for numbers, "long" for text that may be cut. */
export function makeTable(label, columns) {
  const kinds = Object.values(columns);
  const head = Object.entries(columns).map(([name, kind]) => el("th", { scope: "col", class: kind }, name));
  const body = el("tbody");
  const makeCell = (kind, index) => (index === 0 ? el("th", { scope: "row", class: kind }) : el("td", { class: kind }));

  /** A row is {cells, tone}. */
  const show = (rows) =>
    reconcile(
      body,
      rows,
      (_, index) => index,
      () => el("tr", {}, kinds.map(makeCell)),
      (row, { cells, tone = null }) => {
        setAttribute(row, "class", tone);
        cells.forEach((text, index) => {
          setText(row.children[index], text);
          if (kinds[index] === "long") setAttribute(row.children[index], "title", text);
        });
      },
    );
  return { element: scrollTable(label, "figures", el("tr", {}, head), body), show };
}
