// The versions of a key, newest first, each with its time, its author, its changes and a button to restore it.

import { actionButton } from "../shared/action.js";
import { el, number, setText } from "../shared/dom.js";
import { ask, why } from "../shared/http.js";
import { atLeast } from "../shared/read.js";
import { keyInPath } from "./requests.js";
import { mayWrite } from "../shared/rights.js";
import { rawItems, valueOf } from "./text.js";
import { compare, whenAndWho } from "./version-parts.js";

const AT_ONCE = 5;

/** `putBack(version, revision)` saves a version again, which the key had at that revision. */
export function makeHistory(desk, putBack) {
  const summary = el("summary");
  const versions = el("ol", { class: "versions" });
  const end = el("p", { class: "quiet" });
  const more = el("button", { type: "button", onclick: () => load() }, "Show earlier versions");
  const element = el("details", { class: "history" }, summary, versions, end, more);
  /** The newest version, and the revision of the oldest one that is shown. */
  let newest = null;
  let oldest = null;

  element.addEventListener("toggle", () => {
    if (element.open && newest !== null && oldest === null) load();
  });

  const load = async () => {
    const shown = newest;
    const before = oldest;
    // One more than is shown, to compare the last one with.
    const query = new URLSearchParams({ limit: AT_ONCE + 1, ...atLeast(newest.revision ?? 0) });
    if (oldest !== null) query.set("before", oldest);
    const reply = await ask(desk.node(), `/v1/history/${keyInPath(newest.key)}?${query}`);
    // Another key was opened, this one has changed, or another request has brought these versions.
    if (shown !== newest || before !== oldest) return;
    // A key that never existed has no history.
    element.hidden = reply.status === 404;
    if (!reply.ok) return setText(end, why(reply));
    const rows = rawItems(reply.text, "versions").map(readVersion);
    const page = rows.slice(0, AT_ONCE);
    const canReturn = ({ revision, value }) => value && revision !== newest.revision && mayWrite(newest.key);
    // A version that has outlived a compaction can be read only from there on.
    const restore = (row) => () => putBack(row, Math.max(row.revision, reply.json.oldestRevision));
    versions.append(...page.map((row, index) => makeVersion(row, rows[index + 1], canReturn(row) ? restore(row) : null)));
    oldest = page.at(-1)?.revision ?? oldest;
    if (newest.isMissing) element.open = true;
    more.hidden = rows.length <= AT_ONCE;
    if (!more.hidden) return setText(end, "");
    const isWhole = reply.json.oldestRevision === 0 || page.at(-1)?.version === 1;
    setText(end, isWhole ? "This is the first version." : "Earlier versions may be compacted.");
  };

  return {
    element,
    /** A key is {key, revision, version} or {key, isMissing}, or null when there is none. */
    show(current) {
      const isSame = current && newest && current.key === newest.key && current.revision === newest.revision;
      if (isSame) return;
      element.hidden = current === null || Boolean(current.isMissing);
      newest = current;
      oldest = null;
      versions.replaceChildren();
      setText(end, "");
      more.hidden = false;
      if (!current) return;
      const count = current.version === 1 ? "one version" : `${number(current.version)} versions`;
      setText(summary, current.isMissing ? "History of the deleted key" : `History: ${count}`);
      if (element.open || current.isMissing) load();
    },
  };
}

/** A deletion has no value. */
function readVersion(text) {
  const json = JSON.parse(text);
  return { ...json, value: json.deleted ? null : valueOf({ text, json }) };
}

function makeVersion(row, before, restore) {
  const { revision, version, value } = row;
  return el(
    "li",
    {},
    el(
      "div",
      { class: "version-head" },
      el("b", {}, value ? `Version ${version}` : "Deleted"),
      ` at revision ${revision}`,
      whenAndWho(row),
      restore && actionButton("Restore this version", restore),
    ),
    value && compare(before?.value, value),
  );
}
