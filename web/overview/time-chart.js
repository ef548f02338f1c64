// A chart with a line for each member and a mark for each event. Its legend has the newest values, or those under
// the pointer.

import { clock, el, reconcile, setAttribute, setText, svg } from "../shared/dom.js";
import { PLOT_HEIGHT, roundUp } from "../shared/plot.js";

const WIDTH = 1000;
const COLOURS = 7;
/** The distances between the labels of the time axis. The first that gives at most four is used. */
const TICKS_MS = [30_000, 60_000, 120_000, 300_000, 600_000, 900_000];
/** The pointer is on a mark within this part of the width. */
const NEAR = 0.02;

/** Values that are much more than `stepMs` apart have a gap between them. */
export function makeTimeChart(title, format, stepMs) {
  const [paths, marks] = [svg("g"), svg("g")];
  const cursor = svg("line", { class: "cursor", y1: 0, y2: PLOT_HEIGHT, visibility: "hidden" });
  const box = { viewBox: `0 0 ${WIDTH} ${PLOT_HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" };
  const plot = el("div", { class: "plot" }, svg("svg", box, marks, cursor, paths));
  const [top, caption, legend] = [el("span"), el("span"), el("p", { class: "readings" })];
  const axis = el("div", { class: "time-axis" });
  const scale = el("div", { class: "scale" }, top, el("span", {}, "0"));
  const element = el("figure", { class: "time-chart" }, el("figcaption", {}, caption), scale, plot, axis, legend);

  let shown = null;
  /** The place of the pointer, from 0 on the left to 1 on the right. */
  let pointer = null;
  const point = (place) => {
    pointer = place;
    showReadings();
  };
  plot.addEventListener("pointerleave", () => point(null));
  plot.addEventListener("pointermove", ({ clientX }) => {
    const { left, width } = plot.getBoundingClientRect();
    point(Math.min(1, Math.max(0, (clientX - left) / width)));
  });

  const xOf = (at) => ((WIDTH * (at - shown.begin)) / (shown.end - shown.begin)).toFixed(1);
  const colourOf = (line) => `series-${shown.lines.indexOf(line) % COLOURS}`;
  const nameOf = ({ name }) => name;

  const showReadings = () => {
    const spanMs = shown.end - shown.begin;
    const time = shown.begin + (pointer ?? 1) * spanMs;
    const makeReading = ({ name }) => el("span", {}, `${name} `, el("b"));
    reconcile(legend, shown.lines, nameOf, makeReading, (reading, line) => {
      // A value covers the step before its time, and the newest step is not complete yet.
      const [at, value] = line.values.find(([end]) => end >= time) ?? line.values.at(-1) ?? [];
      setAttribute(reading, "class", colourOf(line));
      setText(reading.lastChild, Math.abs(at - time) <= 1.5 * stepMs ? format(value) : "–");
    });

    const near = shown.marks.filter(({ at }) => Math.abs(at - time) <= NEAR * spanMs).map(({ text }) => text);
    setText(caption, pointer === null ? title : `${clock(time)} ${near.join(", ") || title}`);
    setAttribute(cursor, "visibility", pointer === null ? "hidden" : null);
    for (const side of ["x1", "x2"]) setAttribute(cursor, side, xOf(time));
  };

  const pathOf = (values, highest) =>
    values.map(([at, value], index) => {
      const y = (PLOT_HEIGHT * (1 - value / highest)).toFixed(1);
      // A value covers the step before its time, which also makes a single one visible.
      const start = at - values[index - 1]?.[0] <= 1.5 * stepMs ? "" : `M${xOf(Math.max(shown.begin, at - stepMs))} ${y}`;
      return `${start}L${xOf(at)} ${y}`;
    });

  /** `data` is {lines, marks, begin, end}. A line is {name, values}, and a value is [time, number]. */
  const show = (data) => {
    shown = data;
    const highest = roundUp(Math.max(1, ...data.lines.flatMap(({ values }) => values.map(([, value]) => value))));
    setText(top, format(highest).replace(".0 ", " "));
    const makePath = () => svg("path");
    reconcile(paths, data.lines, nameOf, makePath, (path, line) => {
      setAttribute(path, "class", `line ${colourOf(line)}`);
      setAttribute(path, "d", pathOf(line.values, highest).join(""));
    });
    marks.replaceChildren(
      ...data.marks.map(({ at, isBad }) =>
        svg("line", { class: isBad ? "mark bad" : "mark", x1: xOf(at), x2: xOf(at), y1: 0, y2: PLOT_HEIGHT }),
      ),
    );
    showTicks(axis, data.end, data.end - data.begin);
    showReadings();
  };
  return { element, show };
}

function showTicks(axis, end, spanMs) {
  const everyMs = TICKS_MS.find((ms) => spanMs / ms <= 4) ?? TICKS_MS.at(-1);
  const times = Array.from({ length: 5 }, (_, index) => end - (end % everyMs) - index * everyMs);
  reconcile(
    axis,
    times.filter((time) => time > end - spanMs).toReversed(),
    (time) => `${time} ${everyMs}`,
    (time) => el("span", {}, clock(time).slice(0, everyMs < 60_000 ? 8 : 5)),
    (label, time) => (label.style.left = `${100 * (1 - (end - time) / spanMs)}%`),
  );
}
