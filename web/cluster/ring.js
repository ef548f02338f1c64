// The picture of the cluster: the members in a ring, each with the state that it reports.
// The line between two members has two halves. Each half shows whether the member at its end reaches the other,
// so a cut in one direction breaks only one half.

import { makeCities } from "./second-cluster.js";
import { absenceOf, isOutOfSight, isReached, leader, member, members, on, roleOf } from "../shared/cluster.js";
import { el, millis, setAttribute, setText, svg, reconcile } from "../shared/dom.js";
import { sharedLength } from "../keys/names.js";
import { makeMenus } from "./menu.js";
import { beginWait, waitOf } from "./timers.js";
import { makeTraffic } from "./traffic.js";
import { leadershipVerdict } from "./verdict.js";

const WIDTH = 450;
const HEIGHT = 470;
/** The characters of a name that fit into a circle. */
const MAX_LABEL = 12;
/** Its middle is at the bottom edge of the points. */
export const CROWN = "M-15 6L-18-9L-8-2L0-13L8-2L18-9L15 6Z";
/** A leader hears every follower many times in this span. */
const SILENCE_MS = 3000;
/** Half the length of the bar at the end of a link that is cut. */
const BAR = 10;
/** The distance of the ring that runs out from the member's circle. */
const TIMER_GAP = 7;

export function makeRing() {
  const links = svg("g", { class: "links" });
  const dots = svg("g", { class: "dots", "aria-hidden": "true" });
  const circles = svg("g");
  const times = svg("g");
  const layers = [links, dots, times, circles];
  const picture = svg("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img", class: "ring" }, layers);
  const traffic = makeTraffic(dots, (name) => places.get(name));
  const menus = makeMenus();
  const cities = makeCities(CROWN);
  const frames = el("div", { class: "ring-frames" }, el("div", { class: "ring-frame" }, picture, menus.element));
  let places = new Map();

  const isLost = (from, to) => ring.isCut(from.name, to) || misses(from.says, to);
  on("messages", (from, messages) => {
    if (!ring.isReplaying) traffic.sent(from.name, messages, (to) => isLost(from, to));
    if (from.says.role !== "leader") return;
    for (const { to } of messages) if (!isLost(from, to)) beginWait(to);
  });
  on("asked", (candidate, { to, pre }) => traffic.asked(candidate.name, to, pre, isLost(candidate, to)));
  on("vote", (candidate, { from, granted }) => traffic.answered(from, candidate.name, granted));
  on("jump", traffic.clear);
  const runTimers = () => {
    if (picture.checkVisibility())
      for (const { reconcileKey, children } of circles.children) drawTimer(children[0], reconcileKey);
    requestAnimationFrame(runTimers);
  };
  requestAnimationFrame(runTimers);

  const update = () => {
    const all = members();
    places = arrange(all);
    setAttribute(picture, "aria-label", describe(all));
    reconcile(
      circles,
      all,
      ({ name }) => name,
      makeNode,
      (group, node) => updateNode(group, node, places, all, ring.isReplaying || traffic.awaitsVotes(node.name)),
    );
    reconcile(
      links,
      pairs(all),
      ({ key }) => key,
      makeLink,
      (line, pair) => updateLink(line, pair, places, ring),
    );
    // With more members, only the leader's links have room for a label.
    const labelled = lines().filter(({ from, to }) => all.length <= 3 || [from, to].includes(leader()?.name));
    reconcile(
      times,
      labelled,
      ({ from, to }) => `${from}\n${to}`,
      () => svg("text", { class: "aside round-trip" }),
      (label, line) => updateRoundTrip(label, line, ring),
    );
    menus.update(all, ring.buttonsOf, (name) => {
      const { x, y, size } = places.get(name);
      return { x: x / WIDTH, y: y / HEIGHT, size: (2 * size) / WIDTH };
    });
    traffic.updateRates();
  };
  /** Each pair of members, with the places of both. */
  const lines = () =>
    pairs(members())
      .filter(({ from, to }) => from.name < to.name)
      .map(({ from, to }) => ({
        from: from.name,
        to: to.name,
        start: places.get(from.name),
        end: places.get(to.name),
      }));
  const element = el(
    "div",
    { class: "ring-box" },
    frames,
    cities.table,
    traffic.legend,
    el(
      "p",
      { class: "quiet" },
      "A ring around a member runs out while it hears no leader. Then it asks for votes. Links show their round trip.",
    ),
  );
  /** Shows the second cluster of the lab beside this one, or removes it if `other` is null. */
  const showOtherCluster = (other) => {
    cities.show(other);
    if (!other) cities.picture.remove();
    else if (!cities.picture.isConnected) frames.append(cities.picture);
  };
  const ring = { element, picture, lines, update, showOtherCluster, repeat: traffic.repeat };
  /** True while a past election is drawn instead of the present messages. */
  ring.isReplaying = false;
  /** The delay of log entries from one member to the other, in milliseconds. Only the lab knows that. */
  ring.delayOf = () => 0;
  /** Whether the link from one member to the other is cut. Only the lab knows that. */
  ring.isCut = () => false;
  /** The buttons of a member, as an element. Only the lab has some. */
  ring.buttonsOf = null;
  return ring;
}

/** The place of each member. The first is at the top. */
function arrange(all) {
  const size = { 1: 70, 2: 62, 3: 60, 4: 54, 5: 50 }[all.length] ?? 38;
  const reach = all.length === 1 ? 0 : 222 - size;
  // Two stand side by side.
  const turn = all.length === 2 ? Math.PI : -Math.PI / 2;
  // The middle of a triangle is not half its height.
  const middle = HEIGHT / 2 + (all.length === 3 ? 35 : 0);
  return new Map(
    all.map(({ name }, index) => {
      const angle = turn + (index * 2 * Math.PI) / all.length;
      return [name, { x: WIDTH / 2 + reach * Math.cos(angle), y: middle + reach * Math.sin(angle), size }];
    }),
  );
}

function describe(all) {
  const views = all.map((node) => {
    if (!isReached(node)) return `${node.name} is ${absenceOf(node)}`;
    const { role, term, leaderId } = node.says;
    const follows = leaderId ? `, follows ${leaderId}` : ", no leader";
    return `${node.name}: ${roleOf(node)}, term ${term}${role === "follower" ? follows : ""}`;
  });
  return `${leadershipVerdict(all, all.filter(isReached)).title}. ${views.join("; ")}.`;
}

/** A long name keeps the part in which it differs from the most similar one, such as the number of a pod. */
function labelOf({ name }, all) {
  if (name.length <= MAX_LABEL) return name;
  const shared = Math.max(0, ...all.map((other) => (other.name === name ? 0 : sharedLength(name, other.name))));
  const kept = MAX_LABEL - 2;
  const end = Math.min(name.length, Math.max(kept, shared + 2));
  return `${end > kept ? "…" : ""}${name.slice(end - kept, end)}${end < name.length ? "…" : ""}`;
}

function makeNode() {
  return svg(
    "g",
    {},
    svg("circle", { class: "timer", pathLength: 1, transform: "rotate(-90)" }),
    svg("circle", { class: "body" }),
    svg("path", { class: "crown", d: CROWN }),
    svg("text", { class: "name", y: -8 }),
    svg("text", { class: "role", y: 10 }),
    svg("rect", { class: "term-back", y: 18, height: 18, rx: 9 }),
    svg("text", { class: "term-text", y: 31 }),
    svg("text", { class: "aside" }),
    svg("title"),
  );
}

/** A leader that `awaitsVotes` is still drawn as a candidate, so that the crown does not come before its cause. */
function updateNode(group, node, places, all, awaitsVotes) {
  const { x, y, size } = places.get(node.name);
  const isHere = isReached(node);
  const says = node.says;
  const isEarly = isHere && awaitsVotes && roleOf(node) === "leader";
  const role = isEarly ? "candidate" : isHere ? roleOf(node) : absenceOf(node);
  const [timer, body, crown, name, roleText, termBack, termText, aside, title] = group.children;
  setAttribute(group, "transform", `translate(${x} ${y})`);
  setAttribute(
    group,
    "class",
    `node ${isEarly ? "candidate" : isHere ? says.role : isOutOfSight(node) ? "unseen" : "away"}`,
  );
  setAttribute(timer, "r", size + TIMER_GAP);
  setAttribute(body, "r", size);
  setAttribute(crown, "transform", `translate(0 ${-size - 3})`);
  setText(name, labelOf(node, all));
  // The rest of a long role is below the circle.
  setText(roleText, role.split(" ")[0]);
  setAttribute(termBack, "class", `term-back term-${(says?.term ?? 0) % 6}`);
  const term = says ? `term ${says.term}` : "";
  const width = 12 + 7 * term.length;
  setText(termText, term);
  setAttribute(termBack, "width", width);
  setAttribute(termBack, "x", -width / 2);
  setAttribute(aside, "y", size + TIMER_GAP + 17);
  setText(aside, isHere ? opinion(node, all) : isOutOfSight(node) ? "this page cannot hear it" : "");
  const isAstray = isHere && (says.leaderId !== leader()?.name || isDeposed(node, all));
  setAttribute(aside, "class", isAstray ? "aside astray" : "aside");
  setText(title, `${node.name} at ${node.url}`);
}

function drawTimer(timer, name) {
  const node = member(name);
  const wait = isReached(node) ? waitOf(node) : null;
  setAttribute(timer, "class", wait?.left === 1 ? "timer full" : wait?.isDue ? "timer due" : "timer");
  setAttribute(timer, "stroke-dasharray", `${(wait?.left ?? 0).toFixed(3)} 1`);
}

/** The leader that a member reports, if not all members agree. Otherwise the crown shows it. */
function opinion(node, all) {
  if (roleOf(node) === "leader without a majority") return "without a majority";
  const { name, says } = node;
  const opinions = new Set(all.filter(isReached).map((one) => one.says.leaderId));
  if (opinions.size < 2) return "";
  if (says.role === "leader") return isDeposed(node, all) ? "still claims to lead" : "";
  return says.leaderId && says.leaderId !== name ? `follows ${says.leaderId}` : "no leader";
}

/** Whether another member is in a newer term than this leader, which has not heard of it yet. */
function isDeposed({ says }, all) {
  return all.some((one) => isReached(one) && one.says.term > says.term);
}

function pairs(all) {
  return all.flatMap((from) =>
    all.filter((to) => to !== from).map((to) => ({ key: `${from.name}\n${to.name}`, from, to })),
  );
}

function makeLink() {
  return svg("path");
}

/** The half that belongs to `from`. A cut link ends before the middle, at a bar. */
function updateLink(line, { from, to }, places, ring) {
  const isCut = ring.isCut(from.name, to.name);
  const isSlow = ring.delayOf(from.name, to.name) > 0;
  const start = places.get(from.name);
  const end = places.get(to.name);
  const [dx, dy] = [end.x - start.x, end.y - start.y];
  const reach = isCut ? 0.46 : 0.5;
  const [x, y] = [start.x + reach * dx, start.y + reach * dy];
  const bar = BAR / Math.hypot(dx, dy);
  const way = `M${start.x} ${start.y}L${x} ${y}`;
  setAttribute(line, "d", isCut ? `${way}M${x - bar * dy} ${y + bar * dx}L${x + bar * dy} ${y - bar * dx}` : way);
  const state = isReached(from) ? (misses(from.says, to.name) ? "broken" : "fine") : "unknown";
  setAttribute(line, "class", isCut ? "broken cut" : isSlow ? `${state} slow` : state);
}

/** The label is beside the middle of the link, on the side away from the middle of the picture. */
function updateRoundTrip(label, { from, to, start, end }, ring) {
  const measured = (one, other) =>
    isReached(member(one)) ? member(one).says.members.find(({ nodeId }) => nodeId === other)?.roundTripMs : null;
  const ways = [
    [from, to],
    [to, from],
  ];
  const isCut = ways.some(([one, other]) => ring.isCut(one, other));
  const isSilent = ([one, other]) => (isReached(member(one)) ? misses(member(one).says, other) : !isOutOfSight(member(one)));
  // After the last answer, a member goes on reporting the median of its older pings for a while.
  const time = ways.some(isSilent) ? null : (measured(from, to) ?? measured(to, from) ?? null);
  const [x, y] = [(start.x + end.x) / 2, (start.y + end.y) / 2];
  const angle = Math.atan2(y - HEIGHT / 2, x - WIDTH / 2) || Math.PI / 2;
  setAttribute(label, "x", x + 52 * Math.cos(angle));
  setAttribute(label, "y", y + 30 * Math.sin(angle));
  // Pings pass the lab's delay, so the measured round trip does not show it.
  const delay = Math.max(ring.delayOf(from, to), ring.delayOf(to, from));
  setText(label, isCut ? "cut" : delay > 0 ? `${millis(delay)} delay` : time === null ? "" : millis(time));
  label.classList.toggle("slow", delay > 0 && !isCut);
}

/**
 * Whether a member reports that another one does not answer. The report of a follower does not count, because
 * it is from the time when the member last led or asked for votes.
 */
function misses(says, other) {
  const seen = says.members.find(({ nodeId }) => nodeId === other);
  if (!seen || says.role === "follower") return false;
  if (says.role !== "leader" || seen.answeredMs === null) return seen.unreachable;
  // On a busy machine a single call may fail.
  return seen.answeredMs > (seen.unreachable ? SILENCE_MS / 3 : SILENCE_MS);
}
