// Messages between members, drawn as small shapes that travel along the lines of the ring.
// A busy cluster sends thousands a second, so only some are drawn; the legend counts them all.
// They are drawn much slower than they travel.

import { el, number, reconcile, setText, svg } from "../shared/dom.js";

/** More cannot be told apart. */
const MAX_DOTS = 30;
/** Closer together, dots on one way would melt into a line. */
const GAP_MS = 120;
const TRAVEL_MS = 750;
const RATE_WINDOW_MS = 3000;
/** Beside the middle of the line, so that the two directions do not meet. */
const LANE = 9;

/** Each kind has its own shape; colour only helps. */
const KINDS = {
  entries: { label: "log entries", path: "M-6-5h12v10h-12z" },
  heartbeat: { label: "heartbeat", path: "M-4.5 0a4.5 4.5 0 1 0 9 0a4.5 4.5 0 1 0-9 0z" },
  prevote: { label: "pre-vote", path: "M0-8L7 5H-7z" },
  vote: { label: "vote request", path: "M0-8L7 5H-7z" },
  granted: { label: "vote granted", path: "M-7 0L-2 5L7-6" },
  refused: { label: "vote refused", path: "M-5-5L5 5M5-5L-5 5" },
  snapshot: { label: "snapshot", path: "M-8-8h16v16h-16zM-8-2h16M-8 3h16" },
  transfer: { label: "leader transfer", path: "M-8 5L-9-5L-4-1L0-7L4-1L9-5L8 5z" },
};

export function makeTraffic(layer, placeOf) {
  const isCalm = matchMedia("(prefers-reduced-motion: reduce)");
  const dots = new Set();
  /** When the last dot of each way began. */
  const begun = new Map();
  /** When the last vote that is drawn reaches each candidate. */
  const votesArrive = new Map();
  const counts = [];
  const legend = el("ul", { class: "legend", "aria-label": "Messages between members" });

  const count = (kind, amount) => {
    const at = performance.now();
    counts.push({ kind, amount, at });
    // The rates are only drawn while the picture is visible.
    while (counts[0].at < at - RATE_WINDOW_MS) counts.shift();
  };

  /** When the last dot on this way began, or long ago. */
  const lastOn = (from, to) => begun.get(`${from}\n${to}`) ?? -Infinity;

  const awaitsVotes = (name) => performance.now() < (votesArrive.get(name) ?? 0);

  const launch = (from, to, kind, begin = performance.now(), isLost = false) => {
    // An election matters more than the heartbeats that fill the picture.
    const isRoutine = kind === "entries" || kind === "heartbeat";
    if (isRoutine && (begin - lastOn(from, to) < GAP_MS || dots.size >= MAX_DOTS || awaitsVotes(from))) return;
    if (dots.size >= 2 * MAX_DOTS) return;
    if (isCalm.matches || document.hidden || !layer.checkVisibility()) return;
    const [start, end] = [placeOf(from), placeOf(to)];
    if (!start || !end) return;
    begun.set(`${from}\n${to}`, begin);
    if (kind === "granted") votesArrive.set(to, Math.max(votesArrive.get(to) ?? 0, begin + TRAVEL_MS));
    const shape = svg("path", { class: `dot ${kind}`, d: KINDS[kind].path, visibility: "hidden" });
    layer.append(shape);
    dots.add({ shape, begin, end: isLost ? 0.5 : 1, ...track(start, end) });
    if (dots.size === 1) requestAnimationFrame(move);
  };

  const move = (now) => {
    for (const dot of dots) {
      const way = (now - dot.begin) / TRAVEL_MS;
      if (way < 0) continue;
      if (way >= dot.end) {
        dot.shape.remove();
        dots.delete(dot);
        continue;
      }
      const x = dot.x + dot.dx * way;
      const y = dot.y + dot.dy * way;
      dot.shape.setAttribute("transform", `translate(${x.toFixed(1)} ${y.toFixed(1)})`);
      dot.shape.setAttribute("visibility", "visible");
    }
    if (dots.size > 0) requestAnimationFrame(move);
  };

  return {
    legend,
    /** Whether a vote for this member is still on its way in the picture, although the real one has arrived. */
    awaitsVotes,
    /** Draws one message of a past election. */
    repeat: (from, to, kind) => launch(from, to, kind),
    /** `isLost(to)` says whether that member does not answer. Then the dot ends halfway. */
    sent(from, messages, isLost) {
      for (const { to, kind, count: amount } of messages) {
        if (!(kind in KINDS)) continue;
        count(kind, amount);
        launch(from, to, kind, performance.now(), isLost(to));
      }
    },
    asked(candidate, voter, isTrial, isLost) {
      const kind = isTrial ? "prevote" : "vote";
      count(kind, 1);
      // Both events often arrive at once. The pre-vote goes first.
      launch(candidate, voter, kind, Math.max(performance.now(), lastOn(candidate, voter) + GAP_MS), isLost);
    },
    answered(voter, candidate, isGranted) {
      const kind = isGranted ? "granted" : "refused";
      count(kind, 1);
      // The dot of the request may still be moving when the answer arrives.
      launch(voter, candidate, kind, Math.max(performance.now(), lastOn(candidate, voter) + TRAVEL_MS));
    },
    clear() {
      for (const { shape } of dots) shape.remove();
      dots.clear();
      begun.clear();
      votesArrive.clear();
    },
    updateRates() {
      const oldest = performance.now() - RATE_WINDOW_MS;
      while (counts.length > 0 && counts[0].at < oldest) counts.shift();
      const rates = Object.groupBy(counts, ({ kind }) => kind);
      reconcile(
        legend,
        Object.keys(KINDS),
        (kind) => kind,
        makeLegendEntry,
        (entry, kind) => {
          const total = (rates[kind] ?? []).reduce((sum, { amount }) => sum + amount, 0);
          const perSecond = total / (RATE_WINDOW_MS / 1000);
          setText(
            entry.lastElementChild,
            total === 0 ? "" : `${perSecond < 1 ? "<1" : number(Math.round(perSecond))}/s`,
          );
        },
      );
    },
  };
}

/** From one circle's edge to the other's, on the right-hand side of the way. */
function track(start, end) {
  const length = Math.hypot(end.x - start.x, end.y - start.y);
  const [ux, uy] = [(end.x - start.x) / length, (end.y - start.y) / length];
  const free = length - start.size - end.size;
  return {
    x: start.x + ux * start.size - uy * LANE,
    y: start.y + uy * start.size + ux * LANE,
    dx: ux * free,
    dy: uy * free,
  };
}

function makeLegendEntry(kind) {
  const shape = svg("path", { class: `dot ${kind}`, d: KINDS[kind].path });
  const icon = svg("svg", { viewBox: "-10 -10 20 20", "aria-hidden": "true" }, shape);
  return el("li", {}, icon, KINDS[kind].label, el("span", { class: "rate" }));
}
