// The elections, restarts and changes of the membership, from the lists that each member keeps.

import { el, moment, reconcile, setAttribute, setText } from "../shared/dom.js";
import { showMember } from "./details.js";

/** Members notice one event within this time of each other. */
const SAME_EVENT_MS = 5000;
const MAX_SHOWN = 100;

const TEXTS = {
  leader: ({ term }) => `leads term ${term}`,
  "no-leader": () => "knows no leader",
  down: () => "stopped answering",
  up: () => "answers again",
  started: () => "started",
  crashed: () => "started after a crash",
  added: () => "was added",
  promoted: () => "became a voter",
  removed: () => "was removed",
};
const BAD = ["no-leader", "down", "crashed"];

function describe(event) {
  return TEXTS[event.kind]?.(event) ?? event.kind;
}

/** Makes one story of the members' lists, oldest first. Each event has a time `at`, and gets a `text`. */
export function merge(lists) {
  const story = [];
  const last = (test) => story.findLast(test);
  for (const event of lists.flat().toSorted((a, b) => a.at - b.at)) {
    const { kind, nodeId, term, at } = event;
    const ofNode = (...kinds) => last((other) => other.nodeId === nodeId && kinds.includes(other.kind));
    const isRecent = (other) => other !== undefined && at - other.at < SAME_EVENT_MS;

    let isKnown = isRecent(ofNode(kind));
    if (kind === "leader") {
      // A member that has just started notes the leader that it finds.
      const before = last((other) => ["leader", "no-leader"].includes(other.kind));
      isKnown = before?.kind === "leader" && before.term === term;
    } else if (kind === "down") {
      isKnown = ofNode("down", "up", "started", "crashed")?.kind === "down";
    } else if (kind === "up") {
      isKnown = ofNode("down", "up", "started", "crashed")?.kind !== "down";
    } else if (kind === "started" || kind === "crashed") {
      // Only the member itself knows that it has crashed, and only it can tell two quick starts from one.
      const before = ofNode("started", "crashed");
      isKnown = isRecent(before) && before.by !== event.by;
      if (isKnown && kind === "crashed") before.kind = kind;
    }
    if (!isKnown) story.push({ ...event });
  }
  return story.map((event) => ({ ...event, text: `${event.nodeId} ${describe(event)}`, isBad: BAD.includes(event.kind) }));
}

export function makeEvents() {
  const list = el("ol", { class: "event-list", tabindex: 0, "aria-label": "Events, newest first" });
  const element = el("section", { class: "panel" }, el("h2", {}, "Events"), list);
  const show = (story) =>
    reconcile(
      list,
      story.slice(-MAX_SHOWN).toReversed(),
      ({ at, kind, nodeId }) => `${at} ${kind} ${nodeId}`,
      ({ nodeId }) => {
        const name = el("button", { type: "button", class: "link", onclick: () => showMember(nodeId) }, nodeId);
        return el("li", {}, el("time"), name, " ", el("span"));
      },
      (item, event) => {
        setAttribute(item, "class", event.isBad ? "warning" : null);
        setText(item.firstChild, moment(event.at));
        setText(item.lastChild, describe(event));
      },
    );
  return { element, show };
}
