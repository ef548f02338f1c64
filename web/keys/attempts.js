// Sends a write so that it takes effect once, however often it is repeated.
//
// After a lost response, the user tries again, and a browser may even do so by itself. The condition of the write would
// then fail on the write's own result, and the page would claim that nothing was saved. With the same Idempotency-Key,
// the repetition gets the first response instead.

import { ask, isInDoubt } from "../shared/http.js";

/** Returns a function like ask(), for the writes of one form. */
export function makeAttempts() {
  /** The last write as text, with its id, while its outcome is unknown. */
  let doubtful = null;
  return async (node, path, options) => {
    const write = JSON.stringify([path, options]);
    const isRepeated = doubtful?.write === write;
    // Only localhost and HTTPS have randomUUID().
    const id = isRepeated ? doubtful.id : crypto.getRandomValues(new Uint32Array(4)).join("-");
    const reply = await ask(node, path, { ...options, headers: { ...options.headers, "Idempotency-Key": id } });

    // Any other refusal says nothing about the earlier attempt.
    const isResult = reply.ok || reply.status === 412;
    const repeatsDoubt = isRepeated && !isResult;
    doubtful = repeatsDoubt || (!isResult && isInDoubt(reply)) ? { write, id } : null;
    return { ...reply, repeatsDoubt };
  };
}
