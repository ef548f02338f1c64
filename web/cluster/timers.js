// How long each member still waits for a leader before it asks for votes. The picture shows it as a ring that
// runs out.
// A member waits for the election timeout, and then for a random part of it, so that two members seldom ask at once.

import { on } from "../shared/cluster.js";
import { now } from "../shared/time.js";

/** The longest and the shortest wait, in election timeouts. */
const LONGEST = 2;
const SHORTEST = 1.3;
/** The ring stays full for this part of the wait: the page hears of heartbeats only ten times a second. */
const FULL_FOR = 0.2;

/** By the member's name: when its wait began. */
const begun = new Map();
/** When a member will ask for votes. Only a recording knows that. */
let foresee = () => Infinity;

export function setForesight(other) {
  foresee = other;
}

/** Each message of the leader begins the wait again. */
export function beginWait(name) {
  begun.set(name, now());
}

// Each vote begins the wait again, too: that of the member for itself, and that for another one.
on("asked", ({ name }, { pre }) => pre || beginWait(name));
on("vote", (_, { from, granted, pre }) => granted && !pre && beginWait(from));
on("node", ({ name, says }) => {
  if (Number.isFinite(says.leaderHeardMs)) begun.set(name, now() - says.leaderHeardMs);
});
on("reset", () => begun.clear());

/** The part of the wait that is left, from 1 to 0, and whether the member may ask at any moment. Or null. */
export function waitOf({ name, voter, says }) {
  const { electionTimeoutMs: timeout, role } = says;
  const begin = begun.get(name);
  if (begin === undefined || !voter || role === "leader" || says.elected) return null;
  const end = Math.min(begin + LONGEST * timeout, foresee(name));
  const left = (end - now()) / (end - begin) / (1 - FULL_FOR);
  return { left: Math.max(0, Math.min(1, left)), isDue: now() > begin + SHORTEST * timeout };
}
