// The background clients of the lab, which write and read all the time. `bellwether up` runs them.

import { anyMember } from "../shared/cluster.js";
import { ask } from "../shared/http.js";
import { playStep } from "./supervisor.js";

/** The steps of lessons/_switches.toml that set when writes are acknowledged. */
const STEPS = { quorum: "_switches/1", none: "_switches/2" };

/** When their writes are acknowledged: "leader", "quorum" or "all". "none" means that the clients rest. */
let acknowledgement = "quorum";

export function clientsAck() {
  return acknowledgement;
}

export async function setClientsAck(ack, options = {}) {
  const reply = await playStep(STEPS[ack], options);
  if (reply.ok) acknowledgement = ack;
  return reply;
}

/** What the checker has found in the replies to the clients. */
export async function findings() {
  const reply = await ask(anyMember(), "/v1/lab/verdict", { quiet: true });
  if (reply.ok) acknowledgement = reply.json.ack ?? acknowledgement;
  return reply;
}
