// Keeps the login alive for as long as the tab is open, also while it is hidden.
// A member forgets which tokens are in use when it restarts, and then accepts only those that are young.

import { nearestMember } from "./cluster.js";
import { ask, mayPass } from "./http.js";
import { setToken, token } from "./session.js";

const RETRY_MS = 1000;
/** For a token that cannot be renewed, such as a JSON Web Token. The request still notices its end. */
const CHECK_EVERY_MS = 30_000;

export async function keepLogin() {
  setTimeout(keepLogin, await renew());
}

/** Resolves to the time until the next attempt. */
async function renew() {
  const old = token();
  if (!old) return RETRY_MS;
  const reply = await ask(nearestMember(), "/v1/token", { quiet: true, timeoutMs: 5000 });
  // A late reply must not undo a logout.
  if (token() !== old || mayPass(reply)) return RETRY_MS;
  if (reply.json?.token) setToken(reply.json.token);
  return reply.json?.renewAfterMs ?? CHECK_EVERY_MS;
}
