// Requests to the `bellwether up` that runs the members. Any member passes them on.

import { anyMember, reached } from "../shared/cluster.js";
import { ask, isUnanswered } from "../shared/http.js";

/** Longer than any step of a lesson waits. */
const TIMEOUT_MS = 60_000;
/** After this time, another member is asked for the result. */
const ANSWER_TIMEOUT_MS = 4000;
const RETRY_MS = 500;

/** Asks one member after the other until one answers: a request may end or pause the very member that got it. */
export async function askAround(path, options = {}) {
  const end = performance.now() + TIMEOUT_MS;
  for (let turn = 0; ; turn++) {
    const others = reached();
    const node = turn === 0 ? anyMember() : (others[turn % others.length] ?? anyMember());
    const reply = await ask(node, path, { timeoutMs: ANSWER_TIMEOUT_MS, ...options });
    if (!isUnanswered(reply) || performance.now() > end) return reply;
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/** Asks what a step, such as "2-leader-fails/2", would do now. */
export function labelOf(step) {
  return ask(anyMember(), `/v1/lab/lessons/${step}`, { quiet: true, timeoutMs: ANSWER_TIMEOUT_MS });
}

/** Plays a step, such as "2-leader-fails/2". The same attempt is played only once. */
export function playStep(step, options = {}) {
  const attempt = crypto.getRandomValues(new Uint32Array(1))[0];
  return askAround(`/v1/lab/lessons/${step}/${attempt}`, { method: "POST", ...options });
}
