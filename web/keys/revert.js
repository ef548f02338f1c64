// Reverts the keys with a prefix to an earlier time: asks when, shows the difference, and writes it part by part.
// The member decides what happens to each key, as it does for `bellwether revert --prefix`.

import { askFirst, tell } from "../shared/dialog.js";
import { el, number, plural, visible } from "../shared/dom.js";
import { ask, sameCluster, why } from "../shared/http.js";

/** The changes in a preview. More would make the dialog slow. */
const SHOWN = 200;
const SIGNS = { restore: ["+", "added"], change: ["~", "same"], delete: ["-", "removed"] };
const STAYS = { "lease-gone": "its old lease has ended", conflict: "it was changed meanwhile" };

export async function revertAll(prefix, desk, then) {
  const hint = "A revision, or a time such as 2 hours ago or 2026-01-31 14:30.";
  const fields = [{ name: "at", label: "Time or revision", value: "10 minutes ago", hint }];
  const answer = await askFirst({ title: `Revert ${visible(prefix)}`, button: "Preview", fields });
  if (answer) await revertTo({ prefix }, withZone(answer.at), desk, then);
}

/**
 * `keys` is {prefix} or {key}, and `at` a time or a revision. `headers` name the cluster of that revision, and the
 * preview shows the `warning`.
 */
export async function revertTo(keys, at, desk, then, { headers = {}, warning = "" } = {}) {
  const found = await ask(desk.node(), `/v1/revision?${new URLSearchParams({ at })}`, { headers });
  if (!found.ok) return tell(why(found), false);
  const { revision, earliestRevision, time } = found.json;
  const inexact =
    earliestRevision < revision
      ? `Recorded times are not exact, so it may include changes from just after your time. Revision ${earliestRevision} includes none.`
      : "";

  const plan = await walk(desk, "GET", { ...keys, revision }, sameCluster(found));
  if (plan.refusal) return tell(`The preview failed: ${why(plan.refusal)}`, false);
  const places = plan.places > 0 ? `Left as they are: ${plural(plan.places, "key")} of locks or elections. ` : "";
  if (plan.writes === 0) return report(`Nothing to revert to revision ${revision}. ${places}${inexact}`, plan);
  const count = plural(plan.writes, "key");
  const sure = await askFirst({
    title: `Revert ${count} to revision ${revision}?`,
    text: [
      time && `That revision was written at ${new Date(time).toLocaleString("en-GB")}.`,
      inexact,
      warning,
      places,
      plan.transactions > 1 &&
        `This is too much for one transaction, and takes ${plan.transactions}. Readers see the states in between. If it stops halfway, only the first keys are reverted.`,
    ],
    detail: list([...plan.staying, ...plan.shown], plan.writes - plan.shown.length),
    button: `Revert ${count}`,
    danger: true,
  });
  if (!sure) return;

  // Every attempt has the same `since`. With a new one, it would overwrite what others have done since the preview.
  const parameters = { ...keys, revision, since: plan.since, ...desk.writeOptions() };
  for (;;) {
    const done = await walk(desk, "POST", parameters, sameCluster(found));
    then();
    const sum = `${number(done.writes)} of ${count} reverted`;
    if (!done.refusal) return report(`${sum}.`, done);

    const doubt = done.refusal.json?.outcome === "not_applied" ? "" : " More may have been reverted.";
    const text = `${sum}, then: ${why(done.refusal)}.${doubt}`;
    const mayPass = done.refusal.status === 0 || done.refusal.status >= 429;
    if (!mayPass) return report(text, done);
    if (!(await askFirst({ title: "The revert has stopped", text, button: "Continue" }))) return;
  }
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
  const sum = { writes: 0, transactions: 0, places: 0, shown: [], staying: [] };
  for (;;) {
    const reply = await ask(desk.node(), `/v1/revert?${query}`, { method, headers });
    if (!reply.ok) return { ...sum, refusal: reply };
    const { since, next, changes, places = 0 } = reply.json;
    sum.places += places;
    const writes = changes.filter(({ action }) => SIGNS[action]);
    sum.writes += writes.length;
    sum.transactions += Math.sign(writes.length);
    sum.shown.push(...writes.slice(0, SHOWN - sum.shown.length));
    sum.staying.push(...changes.filter(({ action }) => STAYS[action]));
    if (!next) return { ...sum, since };
    query.set("since", since);
    query.set("cursor", next);
  }
}

/** Keys that were left as they are need a dialog, because a message disappears. */
function report(text, { staying, refusal }) {
  if (staying.length === 0) return tell(text, !refusal);
  return askFirst({ title: "Some keys were not reverted", text, detail: list(staying, 0) });
}

function list(changes, more) {
  const line = ({ action, key, from, to }) => {
    const [sign, kind] = SIGNS[action] ?? ["!", "warning"];
    const rest = STAYS[action] ? `stays: ${STAYS[action]}` : [from, to].filter((it) => it !== undefined).join(" → ");
    return el("span", { class: kind }, visible(`${sign} ${key}  ${rest}`));
  };
  const lines = el("pre", { class: "diff", tabindex: 0 });
  for (const change of changes) lines.append(line(change));
  if (more > 0) lines.append(el("span", {}, `and ${number(more)} more`));
  return lines;
}
