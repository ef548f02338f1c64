// A recording and the current position in it. The page hears its events as if they came from the members.
// To go back, everything is played again from the beginning, which takes some milliseconds.

import { jump, startRecorded } from "../shared/cluster.js";
import { readEvents } from "./order.js";
import { setClock } from "../shared/time.js";
import { setForesight } from "../cluster/timers.js";

/** Requests for votes further apart belong to two elections. */
export const QUIET_MS = 1000;
/** The time before an election that is shown, too. */
const LEAD_MS = 300;

export class Tape {
  #events;
  /** The number of events that the page has heard. */
  #heard = 0;
  #listeners = new Map();
  /** The last report of each member, by its URL. */
  #reports = new Map();

  constructor(text) {
    this.#events = readEvents(text);
    /** The places of the events at which one can stop. */
    this.steps = this.#events.flatMap(({ isStep }, index) => (isStep ? [index] : []));
    this.begin = this.#events.find(({ event }) => event === "node")?.at ?? 0;
    this.end = this.#events.at(-1)?.at ?? 0;
    this.isLesson = this.#events.some(({ say }) => say !== undefined);
    setClock(() => this.time);
    setForesight((name) => this.#nextRequest(name));
    this.#rewind();
    this.runTo(this.#findStart());
  }

  #rewind() {
    this.time = this.begin;
    this.#heard = 0;
    this.#listeners.clear();
    this.#reports.clear();
    /** The number of steps up to here, the last text of a lesson, and the last event in words. */
    this.step = 0;
    this.said = "";
    this.detail = "";
    const urls = new Set(this.#events.map(({ url }) => url).filter(Boolean));
    startRecorded([...urls], (url, onEvent, onEnd) => this.#follow(url, { onEvent, onEnd }));
  }

  /** As in stream.js. */
  #follow(url, listener) {
    this.#listeners.set(url, listener);
    return () => {
      if (this.#listeners.get(url) === listener) this.#listeners.delete(url);
    };
  }

  /** Plays all events up to this time. */
  runTo(time) {
    while (this.#events[this.#heard]?.at <= time) this.#tellNext();
    this.time = Math.min(time, this.end);
  }

  /** Shows the moment after this step. Step 0 is the beginning. */
  goTo(step) {
    if (step <= this.step) this.#rewind();
    if (step === 0) {
      // The first step may have the time of the beginning.
      while (this.#heard !== this.steps[0] && this.#events[this.#heard]?.at <= this.begin) this.#tellNext();
      return;
    }
    while (this.#heard < this.steps[step - 1]) this.#tellNext();
    // Only the messages of the last step are drawn.
    jump();
    this.#tellNext();
  }

  #tellNext() {
    const event = this.#events[this.#heard++];
    this.time = Math.max(this.time, event.at);
    if (event.isStep) this.step++;
    this.#describe(event);
    const listener = this.#listeners.get(event.url);
    if (event.event === "gone") listener?.onEnd();
    else if (event.event !== "node") listener?.onEvent(event.event, event.data);
    const report = this.#reportAfter(event);
    if (!report) return;
    this.#reports.set(event.url, report);
    listener?.onEvent("node", report);
  }

  /** The text of a lesson stays while its events pass. Events in it are indented. */
  #describe(event) {
    const { say, isStep } = event;
    if (say === undefined ? !isStep : !say.trim()) return;
    if (say === undefined || say.startsWith("  ")) this.detail = say?.trim() ?? describe(event);
    else [this.said, this.detail] = [say, ""];
  }

  /** The state of a member follows each of its events at once. Its own report comes up to 100 ms later. */
  #reportAfter({ url, event, data }) {
    const before = this.#reports.get(url);
    if (event === "node")
      return before && isStillCounted(data, before) ? { ...data, ...before.change, change: before.change } : data;
    const change = before && changeOf(event, data, before);
    return change && { ...before, leaderHeardMs: null, elected: false, ...change, change };
  }

  /** When this member asks for votes next. */
  #nextRequest(name) {
    const isRequest = (one) => one.event === "asked" && one.name === name && one.at > this.time;
    return this.#events.find(isRequest)?.at ?? Infinity;
  }

  /** A lesson starts at its beginning, and any other recording just before the last election. */
  #findStart() {
    if (this.isLesson) return this.begin;
    const asked = this.steps.map((index) => this.#events[index]).filter(({ event }) => event === "asked");
    const first = asked.findLast(({ at }, index) => at - (asked[index - 1]?.at ?? -Infinity) > QUIET_MS);
    return Math.max(this.begin, (first?.at ?? this.begin) - LEAD_MS);
  }
}

/** A new leader reports itself as a candidate until a majority has answered it. */
function isStillCounted({ role, term }, { change }) {
  return role === "candidate" && change?.role === "leader" && change.term === term;
}

/** What an event changes in the report of its member, or null. */
function changeOf(event, data, { nodeId, leaderId }) {
  if (event === "asked" && !data.pre) return { role: "candidate", term: data.term, leaderId: null };
  // A member that asks has lost its leader.
  if (event === "asked") return leaderId && { role: "candidate", leaderId: null };
  const told = data?.election;
  // A leader that votes for another member is no leader any more.
  if (told?.step === "voted") return { role: "follower", term: told.term, leaderId: null };
  if (told?.step === "won") return { role: "leader", term: told.term, leaderId: nodeId };
  return told?.step === "followed" ? { role: "follower", term: told.term, leaderId: told.candidate } : null;
}

/** An event of an election, in words. */
export function describe({ event, data, name, url }) {
  const who = name ?? url;
  if (event === "gone") return `${who} is unreachable.`;
  if (event === "told") return `${who}: ${data.line}`;
  const { to, from, term, pre, granted, why } = data;
  if (event === "asked") {
    return pre
      ? `${who} asks ${to} whether it would vote for ${who} in term ${term}.`
      : `${who} asks ${to} for its vote in term ${term}.`;
  }
  if (!granted) return `${from} refuses ${who} ${pre ? "a pre-vote" : "its vote"}: ${why}.`;
  return pre ? `${from} would vote for ${who}.` : `${from} votes for ${who}.`;
}
