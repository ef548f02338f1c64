// Repeats a request while its result is on the screen. A hidden tab or screen costs the cluster nothing.

/** How soon a poll notices that it is wanted again. */
const CHECK_EVERY_MS = 200;

/** Calls `refresh()` while `isWanted()`, with a pause of `everyMs` after each call, so that calls never pile up. */
export function poll(everyMs, isWanted, refresh) {
  let dueAt = 0;
  const check = async () => {
    try {
      if (document.hidden || !isWanted()) dueAt = 0;
      else if (performance.now() >= dueAt) await refresh().finally(() => (dueAt = performance.now() + everyMs));
    } finally {
      setTimeout(check, CHECK_EVERY_MS);
    }
  };
  setTimeout(check);
}

/** The options of a request that a poll makes. It never opens the login dialog: the stream of events does that. */
export const POLLED = { quiet: true, mayLogIn: false, timeoutMs: 8000 };
