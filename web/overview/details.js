// The details of a member, a client, a slow request or a lock, as they are when the user asks for them.

import { makeFindingList } from "../cluster/findings.js";
import { addressOf } from "../keys/address.js";
import { folderOf } from "../keys/names.js";
import { absenceOf, isReached, member, roleOf } from "../shared/cluster.js";
import { clientCommand } from "../shared/command.js";
import { askFirst } from "../shared/dialog.js";
import { bytes, duration, el, millis, number, plural, visible } from "../shared/dom.js";
import { downSince, health } from "../shared/health.js";

/** `fields` has a text or an element for each label. Those without a value are left out. */
function show(title, fields, ...more) {
  const known = Object.entries(fields).filter(([, value]) => value && value !== "–");
  const rows = known.flatMap(([label, value]) => [
    el("dt", {}, label),
    el("dd", {}, typeof value === "string" ? visible(value) : value),
  ]);
  const detail = el("div", { class: "details" }, el("dl", {}, rows), ...more);
  return askFirst({ title: visible(title), detail });
}

export function keyLink(key) {
  return el("a", { href: addressOf({ key, prefix: folderOf(key), isFlat: false }) }, visible(key));
}

export function showMember(name) {
  const [node, { facts, findings }] = [member(name), health()];
  const own = facts.find(({ nodeId }) => nodeId === name);
  const views = facts.flatMap(({ nodeId, members }) => {
    const seen = members.find((one) => one.nodeId === name);
    return seen && nodeId !== name ? [{ ...seen, by: nodeId }] : [];
  });
  const links = views.map(({ by, silent, failure, roundTripMs }) => [
    `Seen from ${by}`,
    silent ? (failure ?? "no answer") : `answers in ${millis(roundTripMs)}`,
  ]);
  const list = makeFindingList();
  list.show(findings.filter(({ nodes }) => nodes.includes(name)));

  const absence = (!own && downSince(name)) || (node && absenceOf(node));
  const fields = {
    State: isReached(node) ? roleOf(node) : absence,
    "Not ready": own?.notReady,
    Address: node?.url,
    ID: node?.memberId,
    Version: own?.version ?? views[0]?.version,
    Uptime: duration(own?.uptimeSeconds),
    ...Object.fromEntries(links),
    Connections: own && `${number(own.connections)} of ${number(own.maxConnections)}`,
    Data: own && `${bytes(own.storeBytes)}: ${plural(own.keys, "key")}, ${plural(own.oldVersions ?? 0, "old version")}`,
    Size: own && `${bytes(own.diskBytes)} on disk, ${bytes(own.freeDiskBytes)} free`,
    fsync: millis(own?.fsync?.ms),
    "Last error": own?.lastFailure,
  };
  return show(name, fields, list.element, list.element.children.length === 0 && clientCommand("status"));
}

/** `tops` has the reply to /v1/top of each member. */
export function showClient(address, tops) {
  const fields = {};
  for (const { name, usage = [], clients, seconds } of tops) {
    const held = usage.find((one) => one.address === address);
    const loads = clients.filter((one) => one.address === address);
    const perSecond = (field) => (loads.reduce((sum, load) => sum + load[field], 0) / Math.max(1, seconds)).toFixed(1);
    fields[`Requests to ${name}`] = loads.length > 0 && `${perSecond("reads")} reads/s, ${perSecond("writes")} writes/s`;
    fields[`Holds on ${name}`] =
      held && `connections ${number(held.connections)}, watches ${number(held.watches)}, leases ${number(held.leases)}`;
    fields[`Traffic with ${name}`] =
      held && `${bytes(held.receivedBytesPerSecond)}/s in, ${bytes(held.sentBytesPerSecond)}/s out`;
  }
  const users = tops.flatMap(({ clients }) => clients.filter((one) => one.address === address && one.user));
  const names = [...new Set(users.map((one) => one.user))].join(", ");
  return show(`Client ${address}`, { Users: names, ...fields }, clientCommand("top"));
}

export function showPrefix(prefix) {
  const link = el("a", { href: addressOf({ key: null, prefix, isFlat: false }) }, visible(prefix) || "all keys");
  return show(`Prefix ${prefix}`, { Keys: link }, clientCommand("top"));
}

export function showRequest({ operation, key, client, user: sender, name, outcome, ms, agoSeconds }) {
  return show(`Slow ${operation}`, {
    Key: key && keyLink(key),
    Client: client,
    User: sender,
    Member: name,
    Outcome: outcome,
    Took: millis(ms),
    Ago: duration(agoSeconds),
  });
}

/** `describe(contender)` names the holder or a waiter. */
export function showLock({ name, holder, waiters, waiting }, describe) {
  const fields = {
    Holder: describe(holder),
    "Held for": duration(holder.age),
    "Fencing token": String(holder.fencingToken),
    Waiting: number(waiting),
    ...Object.fromEntries(waiters.map((waiter, index) => [`Waiter ${index + 1}`, describe(waiter)])),
    Keys: el("a", { href: addressOf({ key: null, prefix: `locks/${name}/`, isFlat: false }) }, visible(`locks/${name}/`)),
  };
  const advice = el("p", { class: "quiet" }, "If the holder is gone or stuck, this takes the lock away from it:");
  const release = clientCommand("lock", name, "--release", `--token=${holder.fencingToken}`);
  return show(`Lock ${name}`, fields, advice, release);
}
