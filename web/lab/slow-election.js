// Plays the last election again in the picture of the lab, one message at a time, with a sentence for each.

import { actionButton } from "../shared/action.js";
import { on } from "../shared/cluster.js";
import { el, millis, setText } from "../shared/dom.js";
import { QUIET_MS, describe } from "../replay/player.js";

/** Longer than a message travels in the picture, and enough to read its sentence. */
const STEP_MS = 1800;
/** More would take too long to watch. */
const MAX_MESSAGES = 24;

/** The requests for votes, their answers, and the pre-votes that led to them. */
let messages = [];
/** The last pre-votes. A member that is cut off asks again and again, which belongs to no election. */
let trials = [];
const wonTerms = new Set();

for (const event of ["asked", "vote"]) {
  on(event, ({ name }, data) => {
    const message = { event, data, name };
    if (data.pre) {
      trials = [...trials, message].slice(-MAX_MESSAGES);
      return;
    }
    const leading = trials.filter((trial) => trial.name === name && Math.abs(data.ms - trial.data.ms) < QUIET_MS);
    trials = trials.filter((trial) => trial.name !== name);
    messages = [...messages, ...leading, message].sort((a, b) => a.data.ms - b.data.ms).slice(-MAX_MESSAGES);
  });
}
on("told", (_, { election }) => election?.step === "won" && wonTerms.add(election.term));

/** It includes the terms that ended without a winner, such as that of a split vote. */
function lastElection() {
  const newest = Math.max(...messages.map(({ data }) => data.term));
  const before = Math.max(0, ...[...wonTerms].filter((term) => term < newest));
  return messages.filter(({ data }) => data.term > before);
}

export function makeSlowElection(ring) {
  const caption = el("p", { class: "slow-election", role: "status" });
  const play = async () => {
    ring.isReplaying = true;
    const election = lastElection();
    for (const [index, message] of election.entries()) {
      const { to, from, pre, granted } = message.data;
      if (message.event === "asked") ring.repeat(message.name, to, pre ? "prevote" : "vote");
      else ring.repeat(from, message.name, granted ? "granted" : "refused");
      setText(caption, `${index + 1} of ${election.length}: ${describe(message)}`);
      await new Promise((resolve) => setTimeout(resolve, STEP_MS));
    }
    ring.isReplaying = false;
    setText(caption, `All that took ${millis(election.at(-1).data.ms - election[0].data.ms)}.`);
  };

  const button = actionButton("Replay the last election slowly", play);
  const update = () => (button.disabled = ring.isReplaying || messages.length === 0);
  return { element: el("div", { class: "title-row" }, caption, button), update };
}
