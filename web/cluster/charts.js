// The rate, latency and failures of requests, over the last two minutes.
// A change of the leader is marked in each chart, because that is where the gaps come from.

import { leader, newestRevision, on, reached } from "../shared/cluster.js";
import { el, millis, number, reconcile, setAttribute, setText, svg } from "../shared/dom.js";
import { linePath, PLOT_HEIGHT, roundUp } from "../shared/plot.js";
import { now } from "../shared/time.js";
import { explained } from "../shared/words.js";

const SECONDS = 120;
const SAMPLE_EVERY_MS = 1000;
const STORED = "bellwether.charts";

/** One a second: {at, revision, leader}, and a field for each line, which is missing if nothing was measured. */
const samples = restore();
let isRecording = false;

/** The samples from before a reload, followed by a gap for the time in between. */
function restore() {
  try {
    const { origin, kept } = JSON.parse(sessionStorage.getItem(STORED));
    const moved = kept.map((one) => ({ ...one, at: one.at + origin - performance.timeOrigin }));
    const { at } = moved.at(-1);
    const missed = Math.min(SECONDS, Math.floor((now() - at) / SAMPLE_EVERY_MS));
    const gap = Array.from({ length: missed }, (_, second) => ({ at: at + (second + 1) * SAMPLE_EVERY_MS }));
    return [...moved, ...gap].slice(-SECONDS);
  } catch {
    return [];
  }
}

addEventListener("pagehide", () => {
  if (!isRecording) sessionStorage.setItem(STORED, JSON.stringify({ origin: performance.timeOrigin, kept: samples }));
});

/** Combines a figure of all members that report it. Any member may take requests. */
function ofAll(figure, combine) {
  const known = reached().flatMap(({ says }) => figure(says) ?? []);
  return known.length > 0 ? known.reduce((a, b) => combine(a, b)) : null;
}

function sample() {
  // Revisions count what was applied, once, whichever member took the request.
  const revision = newestRevision();
  const at = now();
  const last = samples.at(-1);
  // A recording may pass slowly.
  if (last && at - last.at < SAMPLE_EVERY_MS * 0.9) return;
  const isMeasured = last?.revision > 0 && reached().length > 0;
  const writes = isMeasured ? Math.max(0, ((revision - last.revision) * 1000) / (at - last.at)) : null;
  const one = { at, revision, writes, leader: leader()?.name };
  for (const kind of ["reads", "errors", "timeouts"]) {
    const add = (a, b) => a + b;
    one[kind] = ofAll((says) => says.perSecond?.[kind], add);
  }
  for (const kind of ["write", "read"]) {
    for (const part of ["p50", "p99"]) one[`${kind} ${part}`] = ofAll((says) => says[`${kind}Ms`]?.[part], Math.max);
  }
  samples.push(one);
  if (samples.length > SECONDS) samples.shift();
}

// A recording may also jump.
on("node", sample);
on("reset", () => {
  isRecording = true;
  samples.length = 0;
});

export function makeCharts() {
  const rate = (value) => number(Math.round(value));
  const charts = [
    makeChart("Requests per second", ["writes", "reads"], rate),
    makeChart("Failures per second", ["errors", "timeouts"], rate),
    makeChart("Write latency", ["write p50", "write p99"], millis),
    makeChart("Read latency", ["read p50", "read p99"], millis),
  ];
  const element = el("div", { class: "charts" }, ...charts.map((chart) => chart.element));
  setInterval(() => {
    sample();
    if (element.checkVisibility()) charts.forEach((chart) => chart.update());
  }, SAMPLE_EVERY_MS);
  return { element, update() {} };
}

/** The last word of a field is its label. All text is outside the plot, where no line can cross it. */
function makeChart(title, lines, format) {
  const marks = svg("g", { class: "marks" });
  const paths = lines.map((field) => svg("path", { class: `line ${field}` }));
  const picture = svg(
    "svg",
    { viewBox: `0 0 ${SECONDS - 1} ${PLOT_HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
    marks,
    paths,
  );
  const values = lines.map((field) =>
    el("span", { class: `value ${field}` }, explained(field.split(" ").at(-1)), " ", el("b")),
  );
  const top = el("span", { class: "top" });
  const names = el("div", { class: "mark-names", "aria-hidden": "true" });
  const element = el(
    "figure",
    { class: "chart" },
    el("figcaption", {}, el("span", {}, title), values, top),
    el("div", { class: "plot" }, picture),
    names,
  );

  const update = () => {
    const highest = Math.max(0, ...samples.flatMap((one) => lines.map((field) => one[field] ?? 0)));
    const scale = roundUp(format === millis ? highest : Math.ceil(highest));
    setText(top, highest > 0 ? `top: ${format(scale)}` : "");
    lines.forEach((field, index) => {
      const measured = samples.map((one) => one[field] ?? null);
      setAttribute(paths[index], "d", linePath(measured, scale, column(0)));
      // Slow requests do not finish in every second.
      const newest = samples.slice(-3).findLast((one) => Number.isFinite(one[field]));
      setText(values[index].lastChild, newest ? format(newest[field]) : "–");
    });
    markLeaders(marks, names);
  };
  return { element, update };
}

/** The newest sample is on the right. */
function column(index) {
  return SECONDS - samples.length + index;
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
    () => svg("line", { y1: 0, y2: PLOT_HEIGHT }),
    (line, { x }) => {
      setAttribute(line, "x1", x);
      setAttribute(line, "x2", x);
    },
  );
  reconcile(
    names,
    // Earlier names would overlap.
    turns.slice(-1),
    ({ at }) => at,
    (turn) => el("span", {}, `${turn.leader} leads`),
    (name, { x }) => {
      const isRight = x > SECONDS / 2;
      name.className = isRight ? "left-of" : "";
      name.style.left = `${(100 * x) / (SECONDS - 1)}%`;
    },
  );
}
