// The number of writes per second and their latency, over the last two minutes.
// A change of the leader is marked in both, because that is where the gaps come from.

import { leader, newestRevision, on, reached } from "./cluster.js";
import { el, millis, number, reconcile, setAttribute, setText, svg } from "./dom.js";
import { now } from "./time.js";
import { explained } from "./words.js";

const SECONDS = 120;
const SAMPLE_EVERY_MS = 1000;
/** The lines are drawn in a box of this size and stretched to the place there is. */
const HEIGHT = 100;

/** One a second: {writes, p50, p99, leader, at, revision}. Null where nothing was measured. */
const samples = [];

function sample() {
  const first = leader();
  // Revisions count what was applied, once, whichever member took the request.
  const revision = newestRevision();
  const at = now();
  const last = samples.at(-1);
  // A recording may pass slowly.
  if (last && at - last.at < SAMPLE_EVERY_MS * 0.9) return;
  const isMeasured = last && last.revision > 0 && reached().length > 0;
  const writes = isMeasured ? Math.max(0, ((revision - last.revision) * 1000) / (at - last.at)) : null;
  const took = first?.says.writeMs;
  samples.push({ at, revision, writes, leader: first?.name ?? null, p50: took?.p50 ?? null, p99: took?.p99 ?? null });
  if (samples.length > SECONDS) samples.shift();
}

// A recording may also jump.
on("node", sample);
on("reset", () => (samples.length = 0));

export function makeCharts() {
  const writes = makeChart("Writes per second", [["writes", "writes"]], (value) => number(Math.round(value)));
  // Half of the writes are faster than p50, and 99 of 100 are faster than p99.
  const took = makeChart(
    "Write latency",
    [
      ["p50", "p50"],
      ["p99", "p99"],
    ],
    millis,
  );
  setInterval(() => {
    sample();
    if (writes.element.checkVisibility()) [writes, took].forEach((chart) => chart.update());
  }, SAMPLE_EVERY_MS);
  return { element: el("div", { class: "charts" }, writes.element, took.element), update() {} };
}

function makeChart(title, lines, format) {
  const marks = svg("g", { class: "marks" });
  const paths = lines.map(([field]) => svg("path", { class: `line ${field}` }));
  const picture = svg(
    "svg",
    { viewBox: `0 0 ${SECONDS - 1} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
    marks,
    paths,
  );
  const values = lines.map(([field, label]) => {
    const value = el("b");
    // One line needs no legend.
    return el("span", { class: `value ${field}` }, lines.length > 1 && [...explained(label), " "], value);
  });
  const top = el("span", { class: "top" });
  const names = el("div", { class: "mark-names", "aria-hidden": "true" });
  const element = el(
    "figure",
    { class: "chart" },
    el("figcaption", {}, el("span", {}, title), values),
    el("div", { class: "plot" }, top, picture, names),
    el("div", { class: "axis", "aria-hidden": "true" }, el("span", {}, "2 minutes ago"), el("span", {}, "now")),
  );

  const update = () => {
    const highest = Math.max(0, ...samples.flatMap((one) => lines.map(([field]) => one[field] ?? 0)));
    const scale = roundUp(highest);
    setText(top, highest > 0 ? format(scale) : "");
    lines.forEach(([field], index) => {
      setAttribute(paths[index], "d", draw(field, scale));
      const newest = samples.at(-1)?.[field];
      setText(values[index].lastChild, newest === null || newest === undefined ? "–" : format(newest));
    });
    markLeaders(marks, names);
  };
  return { element, update };
}

/** The newest sample is on the right. */
function column(index) {
  return SECONDS - samples.length + index;
}

/** A gap stays a gap: a line through it would show values that were never measured. */
function draw(field, scale) {
  let path = "";
  let isDrawing = false;
  samples.forEach((one, index) => {
    const value = one[field];
    if (value !== null) path += `${isDrawing ? "L" : "M"}${column(index)} ${(HEIGHT * (1 - value / scale)).toFixed(1)}`;
    isDrawing = value !== null;
  });
  return path;
}

/** 1, 2 or 5 times a power of ten, so that the scale does not change each second. */
function roundUp(value) {
  if (value <= 0) return 1;
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].find((step) => step * power >= value) * power;
}

function markLeaders(marks, names) {
  const turns = samples
    .map((one, index) => ({
      ...one,
      x: column(index),
      before: samples.slice(0, index).findLast((past) => past.leader),
    }))
    .filter((one) => one.leader && one.before && one.before.leader !== one.leader);
  reconcile(
    marks,
    turns,
    ({ at }) => at,
    () => svg("line", { y1: 0, y2: HEIGHT }),
    (line, { x }) => {
      setAttribute(line, "x1", x);
      setAttribute(line, "x2", x);
    },
  );
  reconcile(
    names,
    turns,
    ({ at }) => at,
    (turn) => el("span", {}, `${turn.leader} leads`),
    (name, { x }) => {
      const isRight = x > SECONDS * 0.8;
      name.className = isRight ? "left-of" : "";
      name.style.left = `${(100 * x) / (SECONDS - 1)}%`;
    },
  );
}
