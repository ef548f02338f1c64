// Short explanations of technical words, where they stand. Each word is a button that opens its explanation, so
// it works with a mouse, with the keyboard and on a phone.

import { el } from "./dom.js";

/** Each explanation, by the forms of its word. */
const MEANINGS = {
  "acknowledged|acknowledge|acknowledges": "The client is told that its write is done.",
  "committed|commit|commits": "No later leader can lose the entry. A leader commits an entry of its own term when a majority has it on disk, and with it all earlier ones.",
  "compact|compacted|compaction": "Deletes old versions of the keys. The current values stay.",
  "eventual consistency": "Without new writes, all members have the same values after a while. Until then, reads may differ.",
  "lease|leases": "A time to live for keys. If the client does not renew it in time, the keys are deleted.",
  "learner|learners": "A member that gets all data but does not vote.",
  linearizable: "As if there were a single copy: each read returns the newest acknowledged write.",
  "log entry|log entries": "One place in the log. The log has all writes in their order, and each member has a copy of it.",
  "p50|p99": "p50: half of the requests were faster than this. p99: 99 of 100 were faster.",
  "pre-vote|pre-votes": "A question before an election: would you vote for me? It does not begin a new term.",
  quorum: "A majority of the voters, such as two of three.",
  "revision|revisions": "The number of a change in the store. Each write gets the next number.",
  "stale read|stale reads": "A read that returns an old value, although a newer one was acknowledged before.",
  "term|terms": "The time between two elections, as a number. Each election begins a new term with one leader at most.",
  "voter|voters": "A member that votes in elections, and counts for a majority.",
};
const BY_FORM = new Map(
  Object.entries(MEANINGS).flatMap(([forms, meaning]) => forms.split("|").map((form) => [form, meaning])),
);
/** The longest form comes first: otherwise "term" would end the search for "terms". */
const PATTERN = new RegExp(`\\b(${[...BY_FORM.keys()].toSorted((a, b) => b.length - a.length).join("|")})\\b`, "i");

const note = el("p", { class: "meaning", popover: "auto" });

/** The parts of a text, for el(). The first mention of each technical word can be opened. */
export function explained(text) {
  const seen = new Set();
  // The pattern has one group, so every second part is a technical word.
  return text.split(PATTERN).map((part, index) => {
    const meaning = BY_FORM.get(part.toLowerCase());
    if (index % 2 === 0 || seen.has(meaning)) return part;
    seen.add(meaning);
    // Screen readers read the title as the button's description.
    return el("button", { type: "button", class: "word", title: meaning, onclick: open }, part);
  });
}

function open({ currentTarget: word }) {
  note.textContent = word.title;
  if (!note.isConnected) document.body.append(note);
  note.togglePopover({ source: word });
}
