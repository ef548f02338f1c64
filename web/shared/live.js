// Keeps a panel current while it is on the screen, so that neither an error nor an old figure stays there.

import { leader, reached } from "./cluster.js";
import { poll } from "./poll.js";
import { areRightsKnown } from "./rights.js";

const POLL_INTERVAL_MS = 5000;

/**
 * `refresh()` fills the panel, or throws an error of expectOk(). `explain(text)` replaces the panel's content by the
 * reason why it has none. Returns a function that refreshes the panel at once.
 *
 * Only what `isAllowed()` is read, because each denied request is a line in the audit log.
 *
 * A read whose cost grows with the store has `restPerMs`. Whether it succeeds or fails, the poll repeats it only after
 * that many times its duration.
 */
export function keepCurrent(element, options) {
  const { refresh, explain, isAllowed = () => true, denial = "Permission denied.", restPerMs = 0 } = options;
  /** Set after a 403 that the known permissions did not predict. Polling then stops until they change. */
  let isDenied = false;
  /** One read at a time, so that an old response never replaces a newer one. */
  let work = Promise.resolve();
  let restsUntil = 0;

  const showReason = (text) => {
    restsUntil = 0;
    explain(text);
  };
  const isWanted = () => {
    if (reached().length === 0) showReason("Unknown, because this page hears no member.");
    else if (!areRightsKnown()) showReason("Reading your permissions…");
    return areRightsKnown() && reached().length > 0 && element.checkVisibility();
  };
  const read = async () => {
    if (!isWanted()) return;
    if (isDenied || !isAllowed()) return showReason(denial);
    const [started, firstLeader] = [performance.now(), leader()];
    const rest = () => (restsUntil = performance.now() + (performance.now() - started) * restPerMs);
    restsUntil = 0;
    try {
      await refresh();
      rest();
    } catch (error) {
      // The wait for a leader is no cost, and must not delay the recovery from an outage.
      if (firstLeader && firstLeader === leader()) rest();
      isDenied = error.status === 403;
      explain(isDenied ? denial : `Not available: ${error.message}`);
    }
  };
  const load = () => (work = work.then(read));

  addEventListener("bellwether-rights", () => ([isDenied, restsUntil] = [false, 0]));
  poll(POLL_INTERVAL_MS, isWanted, async () => performance.now() >= restsUntil && load());
  return load;
}
