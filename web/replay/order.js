// Puts the events of a recording in the order in which they happened.
// Members send their events ten times a second, so the order of arrival can show a leader before the votes for it.
// The time of each event is that of the member's own clock. The clocks of two machines may differ, so no event
// comes before its cause: a vote is requested before it is given, and given before the leader is elected.

/** Members whose clocks seem to differ by less have the same time: an event waits for up to 100 ms to be sent. */
const SAME_CLOCK_MS = 150;

/**
 * Returns the events with the page's time `at`, and with `isStep`: whether the event is worth a stop. The others
 * are reports of a member's state, and lines that repeat what the votes show.
 */
export function readEvents(text) {
  const all = text
    .split("\n")
    .filter(Boolean)
    .map((line) => JSON.parse(line));
  const events = withoutRepeated(all);
  const begin = events.find(({ event }) => event === "node")?.at ?? 0;
  const streams = Map.groupBy(events, ({ url }) => url);
  // The texts of a lesson are from no member.
  streams.delete(undefined);
  setTimes([...streams.values()]);
  for (const stream of streams.values()) {
    const name = stream.find(({ event }) => event === "node")?.data.nodeId;
    stream.forEach((event, index) => Object.assign(event, { name, before: stream[index - 1] }, causeOf(name, event)));
  }
  const sorted = sort(events);
  for (const event of sorted) event.isStep = isStep(event, begin);
  return sorted;
}

/** A stream that is opened again repeats its last events. */
function withoutRepeated(events) {
  const seen = new Set();
  return events.filter(({ url, event, data }) => {
    const key = data?.ms && JSON.stringify([url, event, data]);
    return !key || (!seen.has(key) && seen.add(key));
  });
}

/** Sets `at` from the members' clocks. Within a stream, the order stays as it is. */
function setTimes(streams) {
  // The smallest difference between the page's clock and that of a member is the most exact one.
  const lacks = streams.map((stream) =>
    Math.min(...stream.filter(({ data }) => data?.ms).map(({ at, data }) => at - data.ms)),
  );
  streams.forEach((stream, index) => {
    const lack = Math.min(...lacks.filter((other) => lacks[index] - other < SAME_CLOCK_MS));
    let last = -Infinity;
    for (const event of stream) {
      if (event.data?.ms) event.at = Math.min(event.at, Math.max(last, event.data.ms + lack));
      last = event.at;
    }
  });
}

/** `is` names an event that causes others, and `after` the event that caused this one. */
function causeOf(name, { event, data }) {
  const told = data?.election;
  const vote = (candidate, voter, term) => `vote of ${voter} for ${candidate} in term ${term}`;
  if (event === "asked" && !data.pre) return { is: `request: ${vote(name, data.to, data.term)}` };
  if (event === "vote" && !data.pre) return { after: vote(name, data.from, data.term) };
  if (told?.step === "voted") {
    const own = vote(told.candidate, name, told.term);
    return { is: own, after: `request: ${own}` };
  }
  if (told?.step === "won") return { is: `leader of term ${told.term}` };
  return told?.step === "followed" ? { after: `leader of term ${told.term}` } : {};
}

function sort(events) {
  const causes = new Map(events.map((event) => [event.is, event]));
  const sorted = new Set();
  const begun = new Set();
  const add = (event) => {
    if (!event || begun.has(event)) return;
    begun.add(event);
    add(event.before);
    if (event.after) add(causes.get(event.after));
    sorted.add(event);
  };
  events.toSorted((a, b) => a.at - b.at).forEach(add);
  const order = [...sorted];
  // A cause that seems to be later than its effect has a clock that is ahead.
  for (let index = order.length - 2; index >= 0; index--) {
    order[index].at = Math.min(order[index].at, order[index + 1].at);
  }
  return order;
}

function isStep({ event, at, data, say, before }, begin) {
  // The first events of a stream are older than the recording.
  if (at < begin) return false;
  if (event === undefined) return say.trim() !== "";
  if (event === "told") return !["started", "voted"].includes(data.election?.step);
  if (event === "gone") return Boolean(before) && before.event !== "gone";
  return event === "asked" || event === "vote";
}
