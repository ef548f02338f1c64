// Charts of the last hour. Each member keeps its own figures in memory, and the page adds them up.

import { member, reached } from "../shared/cluster.js";
import { bytes, el, millis, number } from "../shared/dom.js";
import { ask } from "../shared/http.js";
import { poll, POLLED } from "../shared/poll.js";
import { makeTimeChart } from "./time-chart.js";

/** Members add a point this often. */
const STEP_MS = 10_000;
const HOUR_MS = 3_600_000;
const SPANS = [
  [HOUR_MS, "Last hour"],
  [300_000, "Last 5 minutes"],
];

const sum = (values) => values.reduce((a, b) => a + b);
const highest = (values) => Math.max(...values);
const rate = (value) => number(Number(value.toFixed(value < 10 ? 1 : 0)));

/** A line is [label, field of a point, how the members' values combine, class]. */
const CHARTS = [
  {
    title: "Requests per second",
    format: rate,
    lines: [
      ["writes", "writesPerSecond", sum, "first"],
      ["reads", "readsPerSecond", sum, "second"],
      ["failed", "failuresPerSecond", sum, "failed"],
    ],
  },
  {
    title: "Write latency, slowest member",
    format: millis,
    lines: [
      ["mean", "writeMs", highest, "first"],
      ["worst", "worstWriteMs", highest, "second"],
      ["fsync", "fsyncMs", highest, "third"],
    ],
  },
  {
    title: "Read latency, slowest member",
    format: millis,
    lines: [
      ["mean", "readMs", highest, "first"],
      ["worst", "worstReadMs", highest, "second"],
    ],
  },
  {
    title: "Size and memory, largest member",
    format: bytes,
    lines: [
      ["size", "storeBytes", highest, "first"],
      ["memory", "residentBytes", highest, "second"],
    ],
  },
];

export function makeLastHour() {
  /** The points of each member by its name, oldest first. `at` is a time of the browser's clock. */
  const histories = new Map();
  let askedAt = Date.now();
  const charts = CHARTS.map(({ title, format, lines }) =>
    makeTimeChart(
      title,
      format,
      lines.map(([label, , , kind]) => ({ label, kind })),
    ),
  );
  const span = el(
    "select",
    { "aria-label": "Time span of the charts", onchange: () => draw() },
    SPANS.map(([ms, words]) => el("option", { value: ms }, words)),
  );
  const element = el(
    "section",
    { class: "panel last-hour" },
    el("div", { class: "title-row" }, el("h2", {}, "Load and latency"), span),
    el(
      "div",
      { class: "time-charts" },
      charts.map((chart) => chart.element),
    ),
  );

  const draw = () => {
    const slots = toSlots([...histories.values()], askedAt, Number(span.value));
    CHARTS.forEach(({ lines }, index) => {
      const values = lines.map(([, field, combine]) =>
        slots.map((points) => {
          const measured = points.map((point) => point[field]).filter(Number.isFinite);
          return measured.length > 0 ? combine(measured) : null;
        }),
      );
      charts[index].show(values, askedAt, STEP_MS);
    });
  };

  const look = async () => {
    // The first event of one member starts the poll, and those of the others follow within moments.
    if (histories.size === 0) await new Promise((resolve) => setTimeout(resolve, 300));
    const now = Date.now();
    await Promise.all(
      reached().map(async (node) => {
        const { ok, json } = await ask(node, "/v1/series", POLLED);
        if (!ok) return;
        const fresh = json.points.map((point) => ({ ...point, at: now - point.agoSeconds * 1000 }));
        // A member forgets its points when it restarts, but its share of the past load must stay in the sums.
        const since = (fresh[0]?.at ?? now) - STEP_MS / 2;
        const older = histories.get(node.name)?.filter(({ at }) => at < since && at > now - HOUR_MS) ?? [];
        histories.set(node.name, [...older, ...fresh]);
      }),
    );
    askedAt = now;
    for (const [name, points] of histories)
      if (!member(name) && !(points.at(-1)?.at > now - HOUR_MS)) histories.delete(name);
    draw();
  };
  draw();
  poll(STEP_MS, () => element.checkVisibility() && reached().length > 0, look);
  return element;
}

/** The points of all members for each step up to `end`, oldest first. */
function toSlots(histories, end, spanMs) {
  const slots = Array.from({ length: spanMs / STEP_MS + 1 }, () => []);
  for (const points of histories.filter(({ length }) => length > 0)) {
    // Members take their points at different moments. Counted from each one's newest point, no step gets two points
    // of a member or none, which would be a spike or a dip in a sum.
    const newest = points.at(-1).at;
    const missed = Math.max(0, Math.round((end - newest) / STEP_MS) - 1);
    for (const point of points)
      slots[slots.length - 1 - missed - Math.round((newest - point.at) / STEP_MS)]?.push(point);
  }
  return slots;
}
