// Reads the instances of `bellwether run --group`, and the halts of their groups. src/cli/group describes the keys, and
// src/cli/commands/rollout/survey.rs has the same rules for `bellwether rollout`.

import { expectOk } from "./http.js";
import { POLLED } from "./poll.js";
import { atLeast, read } from "./read.js";
import { mayReadAll, readablePrefixes } from "./rights.js";

const ROOT = "groups/";
const RECORD = /^groups\/([\w./-]+?)\/(?:(attempt)|instances\/[^/]+)$/;
/** The most keys in one response. */
const MAX_KEYS = 10_000;

/** The prefixes of the groups that the user may read. */
export function groupPrefixes() {
  return mayReadAll(ROOT) ? [ROOT] : readablePrefixes().filter((prefix) => prefix.startsWith(ROOT));
}

/** Resolves to {name, instances, halt} for each group. `halt` is null, or {reason, folders}. */
export async function readGroups(node, { onlyHalted = false } = {}) {
  let revision = null;
  const list = async (parameters) => {
    const moment = revision === null ? {} : { ...atLeast(revision), revision };
    const { json } = expectOk(await read(node, "/v1/keys", { ...parameters, ...moment, limit: MAX_KEYS }, POLLED));
    revision = json.revision;
    return json.keys;
  };
  const records = [];
  for (const prefix of groupPrefixes()) records.push(...(await list({ prefix })).filter(isRecord));
  const groups = [...Map.groupBy(records, ({ key }) => RECORD.exec(key)[1])]
    .map(([name, rows]) => parseGroup(name, rows))
    .filter(({ attempt }) => attempt || !onlyHalted);

  const releases = groups.flatMap(({ statuses, attempt }) => [...statuses.map((it) => it.read), attempt?.release]);
  const folders = new Map();
  for (const prefix of new Set(releases.flatMap((release) => release?.folders.map((it) => it.prefix) ?? []))) {
    if (mayReadAll(prefix)) folders.set(prefix, await list({ prefix, keys_only: true }));
  }
  return groups.map((group) => evaluate(group, folders)).filter(({ halt }) => halt || !onlyHalted);
}

/** Anybody who may write can put anything below groups/. */
function isRecord({ key, value }) {
  const folders = (value?.read ?? value?.release)?.folders;
  const hasFolders = Array.isArray(folders) && folders.every((folder) => typeof folder?.prefix === "string");
  return RECORD.test(key) && hasFolders && typeof value.instance?.host === "string";
}

/** The attempt is left out unless it has failed, or its instance has gone before it was ready. */
function parseGroup(name, rows) {
  const isAttempt = ({ key }) => RECORD.exec(key)[2] !== undefined;
  const statuses = rows
    .filter((row) => !isAttempt(row) && row.value.read)
    .map(({ value, createRevision }) => ({ ...value, joinedAt: createRevision }));
  const row = rows.find((it) => isAttempt(it) && it.value.release);
  const isGone = row && !statuses.some(({ instance }) => instance.id === row.value.instance.id);
  const hasFailed = ["failed", "down"].includes(row?.value.outcome) || (row?.value.outcome === "open" && isGone);
  return { name, statuses, attempt: hasFailed ? { ...row.value, writtenAt: row.revision } : null };
}

function evaluate({ name, statuses, attempt }, folders) {
  const isUnchanged = (mark) => matches(mark, folders.get(mark.prefix));
  const halts = (release) =>
    release.folders.every((own) => {
      const shared = attempt.release.folders.find(({ prefix }) => prefix === own.prefix);
      return shared ? isUnchanged(shared) : isUnchanged(own) && own.newest <= attempt.beganAt;
    });
  const isCurrent = (status) => status.state === "current" && status.read.folders.every(isUnchanged);
  const isReplacement = ({ joinedAt, instance }) => joinedAt > attempt.writtenAt || instance.id === attempt.instance.id;
  const behind = statuses.filter((status) => !isCurrent(status));
  const isHalted =
    attempt !== null &&
    (behind.length > 0 ? behind.some((it) => halts(it.read)) : halts(attempt.release) && !statuses.some(isReplacement));

  const stateOf = ({ read: release, state, reason, instance }) => {
    if (!release.folders.every(isUnchanged)) return { state: "outdated" };
    if (isHalted && halts(release) && ["waiting", "halted", "failed"].includes(state)) {
      return instance.id === attempt.instance.id ? { state: "failed", reason: attempt.reason } : { state: "halted" };
    }
    return state === "halted" ? { state: "waiting" } : { state, reason };
  };
  const instances = statuses.map((status) => ({
    ...status.instance,
    folders: status.read.folders.map(({ prefix }) => prefix),
    read: status.read.revision,
    runs: status.runs,
    ...stateOf(status),
  }));
  instances.sort((a, b) => a.host.localeCompare(b.host) || a.pid - b.pid);
  const halt = isHalted ? { reason: reasonOf(attempt), folders: attempt.release.folders.map((it) => it.prefix) } : null;
  return { name, instances, halt };
}

/**
 * Whether a folder is as it was when an instance counted its settings. Only the history tells a hotfix from a
 * heartbeat, so a key with a lease may or may not be one of them. A folder that the user may not read is trusted.
 */
function matches({ keys: count, newest }, keys) {
  if (!keys) return true;
  const permanent = keys.filter(({ lease }) => !lease);
  const isOld = ({ revision }) => revision <= newest;
  return permanent.every(isOld) && permanent.length <= count && count <= keys.filter(isOld).length;
}

function reasonOf({ instance: { host, pid }, release: { revision }, outcome, reason }) {
  if (outcome === "down") {
    return `${host} pid ${pid} is down, as revision ${revision} failed and it could not go back: ${reason}`;
  }
  return outcome === "failed"
    ? `revision ${revision} failed on ${host} pid ${pid}: ${reason}`
    : `${host} pid ${pid} was stopped or cut off before it was ready with revision ${revision}`;
}
