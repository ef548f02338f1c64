// The events and the charts of the last hour. Each member keeps its own in memory, and the page keeps what it has
// once seen, so that a member's past stays visible after it has died or restarted.

import { member, reached } from "../shared/cluster.js";
import { bytes, el, millis, number } from "../shared/dom.js";
import { ask } from "../shared/http.js";
import { poll, POLLED } from "../shared/poll.js";
import { makeEvents, merge } from "./events.js";
import { makeTimeChart } from "./time-chart.js";

/** Members add a point this often. */
const STEP_MS = 10_000;
const MINUTE_MS = 60_000;
const HOUR_MS = 3_600_000;
/** The time of an event differs by up to this much between two replies. */
const JITTER_MS = 3000;
/** Twice as many as a member keeps. */
const MAX_EVENTS = 200;
const SPANS = [
  [HOUR_MS, "Last hour"],
  [5 * MINUTE_MS, "Last 5 minutes"],
];

const rate = (value) => number(Number(value.toFixed(value < 10 ? 1 : 0)));

/** Each chart is [title, format, the value of a point]. */
const CHARTS = [
  ["Writes per second", rate, (point) => point.writesPerSecond],
  ["Reads per second", rate, (point) => point.readsPerSecond],
  ["Failed requests per second", rate, (point) => point.failuresPerSecond],
  ["Data, with its history", bytes, (point) => point.storeBytes],
  ["Write latency, 99th percentile", millis, (point) => point.p99WriteMs],
  ["Read latency, 99th percentile", millis, (point) => point.p99ReadMs],
  ["Mean fsync", millis, (point) => point.fsyncMs],
  ["Memory", bytes, (point) => point.residentBytes],
];

/** Returns the panels of the events and of the charts. */
export function makeLastHour() {
  /** {points, events} of each member by its name, oldest first. Their `at` is a time of the browser's clock. */
  const histories = new Map();
  let askedAt = Date.now();
  const events = makeEvents();
  const charts = CHARTS.map(([title, format]) => makeTimeChart(title, format, STEP_MS));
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
    const all = [...histories].toSorted(([a], [b]) => a.localeCompare(b, "en", { numeric: true }));
    const story = merge(all.map(([, history]) => history.events));
    events.show(story);

    // A young cluster fills the whole width.
    const oldest = Math.min(askedAt - MINUTE_MS, ...all.map(([, { points }]) => (points[0]?.at ?? askedAt) - STEP_MS));
    const begin = Math.max(oldest, askedAt - Number(span.value));
    const marks = story.filter(({ at }) => at >= begin);
    CHARTS.forEach(([, , valueOf], index) => {
      const lines = all.map(([name, { points }]) => {
        const values = points.filter(({ at }) => at >= begin).map((point) => [point.at, valueOf(point)]);
        return { name, values: values.filter(([, value]) => Number.isFinite(value)) };
      });
      charts[index].show({ lines, marks, begin, end: askedAt });
    });
  };

  const lookAt = async (node) => {
    const { ok, json } = await ask(node, "/v1/series", POLLED);
    if (!ok) return;
    const now = Date.now();
    const dated = (items) => items.map((item) => ({ ...item, by: node.name, at: now - item.agoSeconds * 1000 }));
    const known = histories.get(node.name) ?? { points: [], events: [] };

    const points = dated(json.points);
    const since = (points[0]?.at ?? now) - STEP_MS / 2;
    const older = known.points.filter(({ at }) => at < since && at > now - HOUR_MS);
    histories.set(node.name, { points: [...older, ...points], events: withNew(known.events, dated(json.events ?? [])) });
  };

  const refresh = async () => {
    // The first event of one member starts the poll, and those of the others follow within moments.
    if (histories.size === 0) await new Promise((resolve) => setTimeout(resolve, 300));
    await Promise.all(reached().map(lookAt));
    askedAt = Date.now();
    for (const [name, { points }] of histories)
      if (!member(name) && !(points.at(-1)?.at > askedAt - HOUR_MS)) histories.delete(name);
    draw();
  };
  draw();
  poll(STEP_MS, () => element.checkVisibility() && reached().length > 0, refresh);
  return [events.element, element];
}

/** The known events keep their times, which would otherwise jump by a second with each reply. */
function withNew(known, reported) {
  const unmatched = new Set(known);
  const fresh = reported.filter(({ kind, nodeId, at }) => {
    const isSame = (old) => old.kind === kind && old.nodeId === nodeId && Math.abs(old.at - at) < JITTER_MS;
    return !unmatched.delete([...unmatched].find(isSame));
  });
  return [...known, ...fresh].slice(-MAX_EVENTS);
}
