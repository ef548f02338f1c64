// The Operate screen. Each group has a module or a function of its own.

import { keyLink } from "../overview/details.js";
import { actionButton, group, perform } from "../shared/action.js";
import { members } from "../shared/cluster.js";
import { duration, el, number, plural, setText, visible } from "../shared/dom.js";
import { askEtcd, fromBase64 } from "../shared/etcd.js";
import { hasRootRole, learnRights } from "../shared/rights.js";
import { makeBackup } from "./backup.js";
import { makeList } from "./list.js";
import { makeMembers } from "./members.js";
import { makeRollouts } from "./rollouts.js";
import { makeSpace } from "./space.js";
import { makeUsers } from "./users.js";

/** Leases whose details are asked for: each takes a request. */
const MAX_LEASES = 50;
/** The keys of a lease that are named. */
const MAX_NAMED = 5;
/** Many leases, or leases with many keys, are read again only after this many times the duration of the last read. */
const REST_PER_MS = 20;
const ALARMS = { NOSPACE: "not enough free space", CORRUPT: "its data differs from that of the others" };

export function makeOperateScreen(section) {
  const membership = makeMembers();
  const lists = [makeAlarms(), makeSpace(), makeLeases(), makeRollouts(), makeUsers()];
  const [alarms, space, leases, rollouts, users] = lists;
  const backup = makeBackup(space.load);
  for (const part of [alarms.element, backup, users.element]) part.classList.add("for-root");

  const refresh = async () => {
    await learnRights();
    for (const list of lists) list.load();
  };
  section.append(
    el("div", { class: "title-row" }, el("h1", {}, "Operate"), actionButton("Refresh", refresh)),
    membership.element,
    el("div", { class: "columns even" }, backup, alarms.element, space.element, leases.element),
    rollouts.element,
    users.element,
  );
  return { update: membership.update };
}

function makeAlarms() {
  const read = async () => {
    const { alarms = [] } = await askEtcd("/v3/maintenance/alarm", { action: "GET" });
    return { items: alarms.map((alarm) => ({ ...alarm, name: nameOfMember(alarm.memberID) })) };
  };
  const makeRow = ({ memberID, alarm, name }) => {
    const disarm = () =>
      perform(
        {
          title: `Clear the alarm ${alarm} of ${name}?`,
          text: "The cluster accepts writes again. If the cause remains, the alarm returns.",
          button: "Clear",
        },
        () => ({ path: "/v3/maintenance/alarm", json: { action: "DEACTIVATE", memberID, alarm } }),
        () => "The alarm was cleared.",
        list.load,
      );
    const about = ` of ${name}: ${ALARMS[alarm] ?? "unknown cause"}`;
    return el("li", {}, el("b", {}, alarm), about, actionButton("Clear…", disarm));
  };
  const list = makeList({ read, makeRow, empty: "No alarms.", isAllowed: hasRootRole });
  const explanation = "An alarm makes the cluster refuse writes until you clear it.";
  return { element: group("Alarms", explanation, list.element), load: list.load };
}

/** etcd's ids are decimal, and ours hexadecimal. */
function nameOfMember(id = 0) {
  const node = members().find(({ memberId }) => memberId && BigInt(`0x${memberId}`) === BigInt(id));
  return node?.name ?? "a former member";
}

function makeLeases() {
  const read = async () => {
    const { leases = [] } = await askEtcd("/v3/lease/leases");
    const shown = await Promise.all(leases.slice(0, MAX_LEASES).map(({ ID }) => readLease(ID)));
    const note = leases.length > MAX_LEASES ? `and ${number(leases.length - MAX_LEASES)} more` : "";
    // A lease may have ended between the two requests.
    return { items: shown.filter(({ grantedTTL }) => grantedTTL), note };
  };
  const list = makeList({
    read,
    makeRow: (lease) => makeLease(lease, list.load),
    keyOf: ({ ID, keys }) => `${ID} ${keys}`,
    update: (row, { TTL = 0, grantedTTL }) =>
      setText(row.children[1], `${duration(Number(TTL))} of ${duration(Number(grantedTTL))} left,`),
    empty: "No leases.",
    restPerMs: REST_PER_MS,
  });
  const explanation = "When a lease expires, its keys are deleted. Clients renew their leases to keep the keys.";
  list.rows.classList.add("leases");
  list.rows.tabIndex = 0;
  return { element: group("Leases", explanation, list.element), load: list.load };
}

async function readLease(ID) {
  const { keys = [], ...lease } = await askEtcd("/v3/lease/timetolive", { ID, keys: true });
  return { ...lease, ID, keys: keys.toSorted() };
}

function makeLease({ ID, keys }, reload) {
  const names = keys.slice(0, MAX_NAMED).map((key) => fromBase64(key));
  const more = keys.length > MAX_NAMED ? ` and ${number(keys.length - MAX_NAMED)} more` : "";
  const deleted = `This deletes ${plural(keys.length, "key")}: ${visible(names.join(", "))}${more}`;
  const request = async () => {
    // A revocation takes no condition, so this is the last moment to compare.
    const shown = new Set(keys);
    if ((await readLease(ID)).keys.some((key) => !shown.has(key))) {
      reload();
      throw new Error("The lease was not revoked, because it has got another key. Close this dialog, and look again.");
    }
    return { path: "/v3/lease/revoke", json: { ID } };
  };
  const text = keys.length > 0 ? deleted : "The lease has no keys.";
  const question = { title: "Revoke this lease?", text, button: "Revoke", danger: true };
  const revoke = () => perform(question, request, () => "The lease was revoked.", reload);
  return el(
    "li",
    {},
    el("code", {}, BigInt(ID).toString(16)),
    el("span"),
    keys.length === 0 ? " no keys" : names.flatMap((name) => [" ", keyLink(name)]),
    more,
    actionButton("Revoke…", revoke, "to-write"),
  );
}
