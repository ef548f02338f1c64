// Reverts the keys with a prefix to an earlier time, or undoes one revision: shows the difference, and writes it part
// by part. The member decides what happens to each key, as it does for `bellwether revert --prefix`.

import { askFirst, reportErrors, tell } from "../shared/dialog.js";
import { el, number, plural, timestamp, visible } from "../shared/dom.js";
import { ask, expectOk, failure, isInDoubt, sameCluster } from "../shared/http.js";
import { toText } from "./layout.js";
import { isJson } from "./text.js";
import { compare, oldAndNew } from "./version-parts.js";

/** The deletions in a preview, and likewise its other changes. More would make the dialog slow. */
const SHOWN = 200;
const SIGNS = { restore: ["+", "added"], change: ["~", "same"], delete: ["-", "removed"] };
const STAYS = { "lease-gone": "its old lease has ended", conflict: "it was changed meanwhile" };

export async function revertAll(prefix, desk, then) {
  const hint = "A revision, or a time such as 2 hours ago or 2026-01-31 14:30.";
  const fields = [{ name: "at", label: "Time or revision", value: "10 minutes ago", hint }];
  const submit = ({ at }) => planRevert({ prefix }, withZone(at), desk);
  const plan = await askFirst({ title: `Revert ${visible(prefix)}`, button: "Preview", fields, submit });
  if (plan) await confirmAndWrite(plan, desk, then);
}

/** `keys` is {prefix} or {key}. In the `options`, `headers` name the cluster, and `warning` is for the preview. */
export function revertTo(keys, revision, desk, then, options) {
  return reportErrors(async () => confirmAndWrite(await planRevert(keys, revision, desk, options), desk, then));
}

/** Undoes the changes of one revision to these `keys`, except where a key was changed again. */
export function undoOnly(keys, revision, desk, then, headers) {
  const query = { ...keys, revision: revision - 1, since: revision, only: true };
  const words = { verb: "Undo", goal: `in revision ${revision}`, notes: ["All later changes stay."], inexact: "" };
  return reportErrors(async () => confirmAndWrite(await preview(desk, query, headers, words), desk, then));
}

/** `at` is a time or a revision. */
async function planRevert(keys, at, desk, { headers = {}, warning = "" } = {}) {
  const query = new URLSearchParams({ at, consistency: "linearizable" });
  const found = expectOk(await ask(desk.node(), `/v1/revision?${query}`, { headers }));
  const { revision, earliestRevision, time } = found.json;
  const inexact =
    earliestRevision < revision
      ? `Recorded times are not exact, so it may include changes from just after your time. Revision ${earliestRevision} includes none.`
      : "";

  const notes = [time && `That revision was written at ${timestamp(time)}.`, warning];
  const words = { verb: "Revert", goal: `to revision ${revision}`, notes, inexact };
  return preview(desk, { ...keys, revision }, sameCluster(found), words);
}

/** Resolves to a plan: the sum of walk(), with its request and the words for it. */
async function preview(desk, query, headers, words) {
  const sum = await walk(desk, "GET", query, headers);
  if (sum.refusal) expectOk(sum.refusal, "The preview failed");
  return { ...sum, ...words, query, headers };
}

async function confirmAndWrite(plan, desk, then) {
  const { query, headers, verb, goal, notes, inexact } = plan;
  const leftOut = [
    plan.places > 0 && `Left as they are: ${plural(plan.places, "key")} of locks or elections.`,
    plan.alreadyReverted > 0 && `Already reverted: ${plural(plan.alreadyReverted, "key")}.`,
    inexact,
  ].filter(Boolean);
  if (plan.writes === 0) return report([`Nothing to revert ${goal}.`, ...leftOut].join(" "), plan);

  const count = plural(plan.writes, "key");
  const { restore, change, delete: deletions } = plan.counts;
  const staying = plan.staying.length > 0 ? `; ${number(plan.staying.length)} left out` : "";
  // Every attempt has the same `since`. With a new one, it would overwrite what others have done since the preview.
  const parameters = { ...query, since: plan.since, all: query.prefix === "", ...desk.writeOptions() };
  let repeatsDoubt = false;
  const submit = async () => {
    const done = await walk(desk, "POST", parameters, headers);
    then();
    // An undo does not write the keys of an earlier attempt again.
    const reverted = done.writes + Math.max(0, done.alreadyReverted - plan.alreadyReverted);
    const sum = `${number(reverted)} of ${count} reverted.`;
    if (!done.refusal) return { sum, done };

    const refusal = { ...done.refusal, repeatsDoubt };
    repeatsDoubt = reverted > 0 || isInDoubt(refusal);
    throw new Error(failure(refusal, reverted > 0 ? `${sum} The rest` : "The change", "reverted"));
  };

  const result = await askFirst({
    title: `${verb} ${count} ${goal}?`,
    text: [
      `${number(restore)} to restore, ${number(change)} to change, ${number(deletions)} to delete${staying}.`,
      ...notes,
      ...leftOut,
      plan.transactions > 1 &&
        `This is too much for one transaction, and takes ${plan.transactions}. Readers see the states in between. If it stops halfway, only the first keys are reverted.`,
    ],
    detail: list([
      ...lines(plan.deletions, deletions, "more to delete"),
      ...lines(plan.staying),
      ...lines(plan.others, restore + change, "more"),
    ]),
    button: `${verb} ${count}`,
    danger: true,
    submit,
  });
  if (result) await report(result.sum, result.done);
}

/** Only the browser knows the user's time zone. The member explains any text that it does not accept. */
function withZone(text) {
  const typed = text.trim().replace(" ", "T");
  if (!/^\d{4}-\d\d-\d\dT\d\d:\d\d(:\d\d)?$/.test(typed)) return text;
  const local = new Date(typed);
  // A time that a change of the clocks repeats or skips needs its offset.
  const wall = (ms) => new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toJSON();
  const isClear = wall(+local)?.startsWith(typed) && wall(+local) !== wall(+local + 3_600_000);
  return isClear ? local.toISOString() : text;
}

/** Asks for all parts, and sums them up. `refusal` is the reply at which it stopped. */
async function walk(desk, method, parameters, headers) {
  const query = new URLSearchParams(parameters);
  const counts = { restore: 0, change: 0, delete: 0 };
  const sum = { counts, writes: 0, transactions: 0, places: 0, alreadyReverted: 0, deletions: [], others: [], staying: [] };
  for (;;) {
    const reply = await ask(desk.node(), `/v1/revert?${query}`, { method, headers });
    if (!reply.ok) return { ...sum, refusal: reply };
    const { since, next, changes, places = 0 } = reply.json;
    sum.places += places;
    sum.alreadyReverted += changes.filter(({ action }) => action === "already-reverted").length;
    sum.staying.push(...changes.filter(({ action }) => STAYS[action]));

    const writes = changes.filter(({ action }) => SIGNS[action]);
    sum.writes += writes.length;
    sum.transactions += Math.sign(writes.length);
    for (const write of writes) {
      counts[write.action]++;
      const shown = write.action === "delete" ? sum.deletions : sum.others;
      if (shown.length < SHOWN) shown.push(write);
    }

    if (!next) return { ...sum, since };
    query.set("since", since);
    query.set("cursor", next);
  }
}

/** Keys that were left as they are need a dialog, because a message disappears. */
function report(text, { staying }) {
  if (staying.length === 0) return tell(text);
  return askFirst({ title: "Some keys stay as they are", text, detail: list(lines(staying)) });
}

/** A line for each of the changes, which are the first of `total`. */
function lines(changes, total = changes.length, more) {
  const shown = changes.flatMap(({ action, key, from, to, fromValue, toValue }) => {
    const [sign, kind] = SIGNS[action] ?? ["!", "warning"];
    const rest = STAYS[action] ? `stays: ${STAYS[action]}` : oldAndNew(from, to);
    const line = el("span", { class: kind }, visible(`${sign} ${key}  `), rest);
    return action === "change" && to.endsWith("(and more)") ? [line, wholeDifference(fromValue, toValue)] : line;
  });
  return total > changes.length ? [...shown, el("span", {}, `and ${number(total - changes.length)} ${more}`)] : shown;
}

/** A large reply, and one of an older member, lacks whole values. */
function wholeDifference(from, to) {
  if (!from || !to) return el("p", { class: "quiet" }, "The rest is not shown: the preview lacks the whole values.");
  const [before, after] = [from, to].map(({ value: raw, encoding }) => {
    const kind = encoding === "base64" ? "binary" : isJson(raw) ? "json" : "text";
    return { kind, shown: toText({ kind, raw }) };
  });
  return compare(before, after);
}

function list(children) {
  const element = el("pre", { class: "diff", tabindex: 0 });
  // There may be more lines than a call can have arguments.
  for (const child of children) element.append(child);
  return element;
}
