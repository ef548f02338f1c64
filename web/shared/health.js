// The health of the cluster, as GET /v1/diagnosis evaluates it. `doctor` and `status` use the same rules, so the page
// has none of its own. It only adds what no member can tell: that the page has no answer.

import { contactProblem, isLab, nearestMember, reached } from "./cluster.js";
import { moment } from "./dom.js";
import { ask, routeTo, why } from "./http.js";
import { poll, POLLED } from "./poll.js";

const POLL_INTERVAL_MS = 2000;
/** A probe commits an empty log entry, so a healthy cluster gets only few. */
const PROBE_EVERY_MS = 10_000;
/** A reply takes up to this long after its facts were measured. */
const SAME_SILENCE_MS = 4000;

/** Each verdict also has a word, because not everybody can tell the colours apart. */
export const VERDICTS = { healthy: "Healthy", degraded: "Degraded", unavailable: "Unavailable", unknown: "Unknown" };
export const SEVERITIES = { serious: "Serious", warning: "Warning", note: "Note" };

/** The last reply, or null if it would be out of date. */
let reply = null;
let probedAt = -Infinity;
/** It stays while the page has no answer. */
let name = null;
/** By the name of each silent member: {at, isExact}, where `at` is a time of the browser's clock. */
let silences = new Map();

export function watchHealth() {
  poll(POLL_INTERVAL_MS, () => reached().length > 0, refresh);
  document.addEventListener("visibilitychange", () => (reply = null));
}

async function refresh() {
  // Bad news that a probe has found must not be replaced by the good news of a refresh without one.
  const isDue = reply?.json?.verdict !== "healthy" || performance.now() - probedAt >= PROBE_EVERY_MS;
  // In the lab, probes would clutter the lessons' picture of the log.
  const probe = isDue && !isLab();
  if (probe) probedAt = performance.now();

  // Every member gathers the facts of all, so this request needs no relay.
  const node = nearestMember();
  const query = new URLSearchParams({ endpoint: routeTo(node).base, ...(probe && { probe }) });
  const answer = await ask(node, `/v1/diagnosis?${query}`, POLLED);
  reply = document.hidden ? null : answer;

  const facts = answer.json?.facts ?? [];
  const id = facts.find(({ clusterId }) => clusterId)?.clusterId;
  name = facts.find((one) => one.clusterName)?.clusterName ?? (id ? `cluster ${id.slice(0, 8)}` : name);
  silences = findSilences(facts);
}

function findSilences(facts) {
  const found = new Map();
  for (const { members, uptimeSeconds } of facts) {
    for (const { nodeId, silent, silentSeconds } of members) {
      if (!silent || !Number.isFinite(silentSeconds)) continue;
      const [measured, known] = [Date.now() - silentSeconds * 1000, silences.get(nodeId)?.at];
      // The time must not change with the delay of each reply.
      const at = Math.abs(measured - known) < SAME_SILENCE_MS ? known : measured;
      // A member knows nothing about the time before its own start.
      const isExact = uptimeSeconds - silentSeconds > SAME_SILENCE_MS / 1000;
      if (!(found.get(nodeId)?.at <= at)) found.set(nodeId, { at, isExact });
    }
  }
  return found;
}

export function clusterName() {
  return name;
}

/** "down since 14:03:11", or null if no member knows since when. */
export function downSince(member) {
  const silence = silences.get(member);
  return silence ? `down since ${moment(silence.at)}${silence.isExact ? "" : " or earlier"}` : null;
}

/** The last diagnosis. Without one, the same fields with the verdict "unknown". */
export function health() {
  const problem = contactProblem();
  if (problem) reply = null;
  if (reply?.ok && reply.json?.verdict) return reply.json;

  const { title, detail } =
    problem ??
    (reply
      ? { title: "The cluster's health is unknown", detail: `The diagnosis failed: ${why(reply)}` }
      : { title: "Checking the cluster", detail: "Waiting for the diagnosis." });
  return { verdict: "unknown", headline: title, summary: detail, findings: [], facts: [], failuresTolerated: null };
}
