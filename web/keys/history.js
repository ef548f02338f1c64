// The versions of a key, newest first, each with its time, its author, its changes and a button to restore it.

import { el, number, setText } from "../shared/dom.js";
import { ask, why } from "../shared/http.js";
import { atLeast } from "../shared/read.js";
import { keyInPath } from "./requests.js";
import { mayWrite } from "../shared/rights.js";
import { difference, rawItems, valueOf } from "./text.js";
import { whenAndWho } from "./version-parts.js";

const AT_ONCE = 5;
/** Unchanged lines that are shown before and after a change. */
const CONTEXT = 2;
/** Longer values take too long to compare. */
const MAX_COMPARED = 200_000;

/** `putBack(value)` saves an earlier value again. */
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
    versions.append(...page.map((row, index) => makeVersion(row, rows[index + 1], canReturn(row) ? putBack : null)));
    oldest = page.at(-1)?.revision ?? oldest;
    if (newest.isMissing) element.open = true;
    more.hidden = rows.length <= AT_ONCE;
    if (!more.hidden) return;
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

function makeVersion(row, before, putBack) {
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
      putBack && el("button", { type: "button", onclick: () => putBack(value) }, "Restore this version"),
    ),
    value && compare(before?.value, value),
  );
}

function compare(before, after) {
  const isBinary = after.kind === "binary" || before?.kind === "binary";
  if (isBinary || after.shown.length + (before?.shown.length ?? 0) > MAX_COMPARED) {
    return el("p", { class: "quiet" }, "Not shown: the value is too long, or not text.");
  }
  const lines = before ? difference(before.shown, after.shown) : after.shown.split("\n").map((line) => ["+", line]);
  const isNear = (index) =>
    lines.slice(Math.max(0, index - CONTEXT), index + CONTEXT + 1).some(([sign]) => sign !== " ");
  const shown = lines.map((line, index) => (isNear(index) ? line : null));
  const names = { "+": "added", "-": "removed", " ": "same" };
  return el(
    "pre",
    { class: "diff" },
    shown.map((line, index) => {
      if (line) return el("span", { class: names[line[0]] }, `${line[0]} ${line[1]}\n`);
      // One mark for each run of lines that stayed the same.
      return shown[index - 1] || index === 0 ? el("span", { class: "same" }, "  …\n") : null;
    }),
  );
}
