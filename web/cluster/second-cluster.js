// The second cluster of the lesson "Two leaders", drawn beside the first one, and the keys that both share.

import { el, reconcile, setAttribute, setText, svg } from "../shared/dom.js";

/** The height of the ring, so that both pictures have the same scale. */
const HEIGHT = 470;
const WIDTH = 250;
const CENTER = { x: 170, y: HEIGHT / 2 };
const RADIUS = 60;
/** The second cluster's frame begins here. The link between the cities is on its left. */
const BORDER = 92;

/** `crown` is the path of a leader's crown. */
export function makeCities(crown) {
  const link = svg("path");
  const role = svg("text", { class: "role", y: 14 });
  const node = svg(
    "g",
    { transform: `translate(${CENTER.x} ${CENTER.y})` },
    svg("circle", { class: "body", r: RADIUS }),
    svg("path", { class: "crown", d: crown, transform: `translate(0 ${-RADIUS - 3})` }),
    svg("text", { class: "name", y: -4 }, "Other city"),
    role,
  );
  const state = svg("text", { x: BORDER / 2, y: CENTER.y - 18 });
  const picture = svg(
    "svg",
    { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img", class: "ring other-city" },
    svg("rect", { class: "city", x: BORDER, y: CENTER.y - 110, width: WIDTH - BORDER - 2, height: 210, rx: 14 }),
    svg("g", { class: "links" }, link),
    state,
    node,
  );
  const rows = el("tbody");
  const head = el("tr", {}, ["Shared key", "This city", "Other city"].map((name) => el("th", { scope: "col" }, name)));
  const table = el("table", { class: "views cities", hidden: true }, el("thead", {}, head), rows);

  /** `other` is the `otherCluster` of /v1/lab/verdict, or null if there is none. */
  const show = (other) => {
    table.hidden = !other;
    if (!other) return;
    const { reachable, connected, here, there } = other;
    const [words, leads] = [connected ? "connected" : "cut", reachable ? "leader" : "unreachable"];
    const { y } = CENTER;
    const cut = `M0 ${y}H36m0 -10v20M${BORDER} ${y}H56m0 -10v20`;
    setAttribute(picture, "aria-label", `The second cluster: ${leads}. The link between the cities is ${words}.`);
    setAttribute(node, "class", reachable ? "node leader" : "node away");
    setAttribute(link, "d", connected ? `M0 ${y}H${BORDER}` : cut);
    setAttribute(link, "class", connected ? "fine" : "broken cut");
    setText(role, leads);
    setText(state, words);
    reconcile(rows, Object.keys({ ...here, ...there }).toSorted(), String, makeRow, (row, key) => {
      const values = [here, there].map((side) => JSON.stringify(side[key]) ?? "–");
      values.forEach((value, index) => setText(row.children[index + 1], value));
      setAttribute(row, "class", values[0] === values[1] ? null : "warning");
    });
  };
  return { picture, table, show };
}

function makeRow(key) {
  return el("tr", {}, el("th", { scope: "row" }, key), el("td"), el("td"));
}
