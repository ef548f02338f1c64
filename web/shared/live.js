// Keeps a panel current while it is on the screen, so that neither an error nor an old figure stays there.

import { reached } from "./cluster.js";
import { poll } from "./poll.js";
import { areRightsKnown } from "./rights.js";

const POLL_INTERVAL_MS = 5000;

/**
 * `refresh()` fills the panel, or throws an error of expectOk(). `explain(text)` replaces the panel's content by the
 * reason why it has none. Returns a function that refreshes the panel at once.
 *
 * Only what `isAllowed()` is read, because each denied request is a line in the audit log.
 */
export function keepCurrent(element, { refresh, explain, isAllowed = () => true, denial = "Permission denied." }) {
  /** Set after a 403 that the known permissions did not predict. Polling then stops until they change. */
  let isDenied = false;
  /** One read at a time, so that an old response never replaces a newer one. */
  let work = Promise.resolve();

  const isWanted = () => {
    if (reached().length === 0) explain("Unknown, because this page hears no member.");
    else if (!areRightsKnown()) explain("Reading your permissions…");
    return areRightsKnown() && reached().length > 0 && element.checkVisibility();
  };
  const read = async () => {
    if (!isWanted()) return;
    if (isDenied || !isAllowed()) return explain(denial);
    try {
      await refresh();
    } catch (error) {
      isDenied = error.status === 403;
      explain(isDenied ? denial : `Not available: ${error.message}`);
    }
  };
  const load = () => (work = work.then(read));

  addEventListener("bellwether-rights", () => (isDenied = false));
  poll(POLL_INTERVAL_MS, isWanted, load);
  return load;
}
