// The space that the keys take, by prefix. A member reads all keys for it, so the page waits until the user asks.

import { actionButton, group } from "../shared/action.js";
import { anyMember } from "../shared/cluster.js";
import { bytes, el, number, plural, visible } from "../shared/dom.js";
import { ask, expectOk } from "../shared/http.js";
import { mayReadAll } from "../shared/rights.js";
import { makeList } from "./list.js";

/** Prefixes that are listed, those with the most bytes first. */
const MAX_PARTS = 20;
/** A count is repeated only after this many times its duration, so that a large store is not read all the time. */
const REST_PER_MS = 50;

export function makeSpace() {
  /** The prefix of the keys that are counted. */
  let prefix = "";

  const read = async () => {
    const wanted = prefix;
    const query = new URLSearchParams({ prefix: wanted, consistency: "local" });
    return sharesOf(expectOk(await ask(anyMember(), `/v1/usage?${query}`, { quiet: true })).json, wanted);
  };
  const makeRow = (share) => makeShare(share, count);
  const list = makeList({ read, makeRow, empty: "No keys.", isAllowed: () => mayReadAll(""), restPerMs: REST_PER_MS });
  list.element.hidden = true;

  const place = el("code");
  const toTop = actionButton("Back to all keys", () => count(""));
  const back = el("div", { class: "title-row", hidden: true }, place, toTop);
  const count = (wanted) => {
    prefix = wanted;
    place.textContent = visible(prefix);
    back.hidden = prefix === "";
    list.element.hidden = false;
    return list.load();
  };

  const element = group(
    "Space by prefix",
    "The keys with their current values, and the history that a compaction would free.",
    el("div", { class: "buttons" }, actionButton("Calculate", () => count(prefix))),
    back,
    list.element,
  );
  element.classList.add("for-reader-of-all");
  return { element, load: list.load };
}

function sharesOf({ parts, bytes: current, history }, counted) {
  const total = current + (history?.bytes ?? 0);
  const items = parts.slice(0, MAX_PARTS).map(({ prefix, keys, bytes: size }) => ({
    // Keys without another slash stand for themselves, as files do in a directory.
    ...(prefix === counted ? { name: "other keys" } : { name: visible(prefix), prefix }),
    share: size / total,
    size: `${bytes(size)}, ${plural(keys, "key")}`,
  }));
  if (history?.bytes > 0) {
    const size = `${bytes(history.bytes)}, ${plural(history.versions, "old version")}`;
    items.push({ name: "history", share: history.bytes / total, size });
  }
  return { items, note: parts.length > MAX_PARTS ? `and ${number(parts.length - MAX_PARTS)} more prefixes` : "" };
}

/** `count(prefix)` shows the parts of a part. */
function makeShare({ name, prefix, share, size }, count) {
  return el(
    "li",
    { class: "share" },
    prefix ? actionButton(name, () => count(prefix)) : el("span", {}, name),
    el("meter", { value: share, "aria-label": `Share of ${name}` }),
    el("span", {}, size),
  );
}
