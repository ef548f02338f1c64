// A chart of lines over the time of day. Its legend has the newest values, or those under the pointer.

import { clock, el, reconcile, setAttribute, setText, svg } from "../shared/dom.js";
import { linePath, PLOT_HEIGHT, roundUp } from "../shared/plot.js";

/** The distances between the labels of the time axis. The first that gives at most five is used. */
const TICKS_MS = [60_000, 900_000];

/** `lines` has the label and the class of each line. */
export function makeTimeChart(title, format, lines) {
  const paths = lines.map(({ kind }) => svg("path", { class: `line ${kind}` }));
  const cursor = svg("line", { class: "cursor", y1: 0, y2: PLOT_HEIGHT, visibility: "hidden" });
  const picture = svg("svg", { preserveAspectRatio: "none", "aria-hidden": "true" }, cursor, paths.toReversed());
  const legend = lines.map(({ label, kind }) => el("span", { class: kind }, `${label} `, el("b")));
  const [top, moment, axis] = [el("span"), el("time"), el("div", { class: "time-axis" })];
  const plot = el("div", { class: "plot" }, picture);
  const element = el(
    "figure",
    { class: "time-chart" },
    el("figcaption", {}, el("span", {}, title), moment),
    el("p", { class: "readings" }, legend),
    el("div", { class: "scale" }, top, el("span", {}, "0")),
    plot,
    axis,
  );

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

  const showReadings = () => {
    const { values, last, end, stepMs } = shown;
    const index = Math.round((pointer ?? 1) * last);
    values.forEach((line, place) => setText(legend[place].lastChild, line[index] === null ? "–" : format(line[index])));
    setText(moment, pointer === null ? "" : clock(end - (last - index) * stepMs));
    setAttribute(cursor, "visibility", pointer === null ? "hidden" : null);
    for (const side of ["x1", "x2"]) setAttribute(cursor, side, index);
  };

  /** `values` has an array for each line, with one value or null for each step up to the time `end`. */
  const show = (values, end, stepMs) => {
    const last = values[0].length - 1;
    shown = { values, last, end, stepMs };
    const scale = roundUp(Math.max(1, ...values.flat()));
    setAttribute(picture, "viewBox", `0 0 ${last} ${PLOT_HEIGHT}`);
    setText(top, format(scale).replace(".0 ", " "));
    values.forEach((line, index) => setAttribute(paths[index], "d", linePath(line, scale)));
    showTicks(axis, end, last * stepMs);
    showReadings();
  };
  return { element, show };
}

function showTicks(axis, end, spanMs) {
  const everyMs = TICKS_MS.find((ms) => spanMs / ms <= 5);
  const times = Array.from({ length: spanMs / everyMs }, (_, index) => end - (end % everyMs) - index * everyMs);
  reconcile(
    axis,
    times.toReversed(),
    (time) => time,
    (time) => el("span", {}, clock(time).slice(0, 5)),
    (label, time) => (label.style.left = `${100 * (1 - (end - time) / spanMs)}%`),
  );
}
