// Plays the last election again in the picture of the lab, one message at a time, with a sentence for each.

import { actionButton } from "../shared/action.js";
import { on } from "../shared/cluster.js";
import { el, setText } from "../shared/dom.js";
import { QUIET_MS, describe } from "../replay/player.js";

/** Longer than a message travels in the picture, and enough to read its sentence. */
const STEP_MS = 1800;
/** Limit of the messages of one election, for a member that asks again and again. */
const MAX_MESSAGES = 24;

export function makeSlowElection(ring) {
  /** The messages since the last pause, and the last such run that had a real vote. */
  let run = [];
  let election = [];
  const keep = (event) => (candidate, data) => {
    if (data.ms - (run.at(-1)?.data.ms ?? 0) > QUIET_MS) run = [];
    run = [...run, { event, data, name: candidate.name }].slice(-MAX_MESSAGES);
    const isLater = data.ms >= (election.at(-1)?.data.ms ?? 0);
    if (!data.pre && isLater) election = run.toSorted((a, b) => a.data.ms - b.data.ms);
  };
  on("asked", keep("asked"));
  on("vote", keep("vote"));

  const caption = el("p", { class: "slow-election", role: "status" });
  const play = async () => {
    ring.isReplaying = true;
    const messages = election;
    for (const [index, message] of messages.entries()) {
      const { to, from, pre, granted } = message.data;
      if (message.event === "asked") ring.repeat(message.name, to, pre ? "prevote" : "vote");
      else ring.repeat(from, message.name, granted ? "granted" : "refused");
      setText(caption, `${index + 1} of ${messages.length}: ${describe(message)}`);
      await new Promise((resolve) => setTimeout(resolve, STEP_MS));
    }
    ring.isReplaying = false;
    setText(caption, `All that took ${messages.at(-1).data.ms - messages[0].data.ms} ms.`);
  };

  const button = actionButton("Replay the last election slowly", play);
  const update = () => (button.disabled = ring.isReplaying || election.length === 0);
  return { element: el("div", { class: "title-row" }, caption, button), update };
}
