// The Operate screen. Each group has a module or a function of its own.

import { actionButton, fromBase64, group, perform } from "../shared/action.js";
import { anyMember, newestRevision } from "../shared/cluster.js";
import { tell } from "../shared/dialog.js";
import { bytes, el, number, plural, saveFile } from "../shared/dom.js";
import { ask, call, HOME, routeTo, user, why } from "../shared/http.js";
import { areRightsKnown, hasRootRole } from "../shared/rights.js";
import { makeMembers } from "./members.js";
import { makeUsers } from "./users.js";

/** Leases whose details are asked for: each takes a request. */
const MAX_LEASES = 50;
/** Prefixes that are listed, those with the most bytes first. */
const MAX_PARTS = 20;
const ALARMS = { NOSPACE: "not enough free space", CORRUPT: "its data differs from that of the others" };

export function makeOperateScreen(section) {
  const membership = makeMembers();
  const lists = [makeAlarms(), makeLeases(), makeUsers()];
  const [alarms, leases, users] = lists.map(({ element }) => element);
  const data = makeData();
  for (const part of [alarms, data]) part.classList.add("for-root");
  const space = makeSpace();
  space.classList.add("for-reader-of-all");
  // Each denied request is a line in the audit log, so the lists wait until the user's permissions are known.
  const load = () => {
    if (section.hidden || !areRightsKnown()) return;
    for (const list of lists) if (hasRootRole() || list.element !== alarms) list.load();
  };
  addEventListener("bellwether-rights", load);
  section.append(
    el("div", { class: "title-row" }, el("h1", {}, "Operate"), actionButton("Refresh", load)),
    membership.element,
    el("div", { class: "columns even" }, data, alarms, space, leases),
    users,
  );
  return { open: load, update: membership.update };
}

function makeData() {
  const compact = () =>
    perform(
      {
        title: "Compact the history?",
        text: "Values that were replaced before this revision can no longer be read. Current values stay.",
        button: "Compact",
        danger: true,
        fields: [{ name: "revision", label: "Up to revision", type: "number", min: 1, value: newestRevision() }],
      },
      ({ revision }) => ({ path: `/v1/compact?revision=${revision}&forward=true`, method: "POST" }),
      ({ compactedRevision }) => `The history before revision ${compactedRevision} was deleted.`,
    );
  return group(
    "Backup and history",
    "A backup contains all keys, their history, leases and users. Protect it like the cluster itself.",
    el(
      "div",
      { class: "buttons" },
      actionButton("Download a backup", saveSnapshot, "primary"),
      actionButton("Compact history…", compact),
    ),
  );
}

async function saveSnapshot() {
  const name = `bellwether-${new Date().toISOString().slice(0, 10)}.db`;
  const path = "/v1/snapshot";
  // A link takes no memory, but it cannot send a login, and only its own member may name the file.
  if (!user() && routeTo(anyMember()).base === HOME) {
    return el("a", { href: HOME + path, download: name }).click();
  }
  const reply = await ask(anyMember(), path, { blob: true });
  if (!reply.ok) return tell(`The backup failed: ${why(reply)}`, false);
  saveFile(name, reply.blob);
  tell(`${name}: ${bytes(reply.blob.size)}`);
}

/** `read(load)` returns rows, or throws. */
function makeList(read, empty, placeholder = el("li", { class: "quiet" }, "Loading…")) {
  const element = el("ul", { class: "rows" }, placeholder);
  const load = async () => {
    const found = await read(load).catch((error) => [el("li", { class: "warning" }, error.message)]);
    element.replaceChildren(...(found.length > 0 ? found : [el("li", { class: "quiet" }, empty)]));
  };
  return { element, load };
}

async function etcd(path, body) {
  const reply = await call(anyMember(), path, body);
  if (!reply.ok) throw new Error(why(reply));
  return reply.json;
}

function makeSpace() {
  /** The prefix of the keys that are counted. */
  let prefix = "";
  const read = async () => {
    const reply = await ask(anyMember(), `/v1/usage?${new URLSearchParams({ prefix, consistency: "local" })}`);
    if (!reply.ok) throw new Error(why(reply));
    const { parts, bytes: current, history } = reply.json;
    const total = current + (history?.bytes ?? 0);
    const rows = parts.slice(0, MAX_PARTS).map((part) => makeShare(part, total, prefix, drillDown));
    if (parts.length > MAX_PARTS)
      rows.push(el("li", { class: "quiet" }, `and ${number(parts.length - MAX_PARTS)} more`));
    if (history?.bytes > 0) {
      const meter = el("meter", { value: history.bytes / total, "aria-label": "Share of the history" });
      const size = `${bytes(history.bytes)}, ${plural(history.versions, "old version")}`;
      rows.push(el("li", { class: "share" }, el("span", {}, "history"), meter, el("span", {}, size)));
    }
    if (prefix)
      rows.unshift(
        el(
          "li",
          {},
          el("code", {}, prefix),
          actionButton("Back to all keys", () => drillDown("")),
        ),
      );
    return rows;
  };
  const list = makeList(read, "No keys.", null);
  const drillDown = (into) => {
    prefix = into;
    return list.load();
  };
  return group(
    "Space by prefix",
    "The keys with their current values, and the history that a compaction would free.",
    el("div", { class: "buttons" }, actionButton("Calculate", list.load)),
    list.element,
  );
}

/** `drillDown(prefix)` shows the parts of a part. */
function makeShare({ prefix, keys, bytes: size }, total, shown, drillDown) {
  // Keys without another slash stand for themselves, as files do in a directory.
  const name = prefix === shown ? el("span", {}, "other keys") : actionButton(prefix, () => drillDown(prefix));
  const meter = el("meter", { value: size / total, "aria-label": `Share of ${name.textContent}` });
  return el("li", { class: "share" }, name, meter, el("span", {}, `${bytes(size)}, ${plural(keys, "key")}`));
}

function makeAlarms() {
  const read = async (reload) => {
    const { alarms = [] } = await etcd("/v3/maintenance/alarm", { action: "GET" });
    return alarms.map(({ memberID, alarm }) => {
      const disarm = () =>
        perform(
          {
            title: `Clear the alarm ${alarm}?`,
            text: "The cluster accepts writes again. If the cause remains, the alarm returns.",
            button: "Clear",
          },
          () => ({ path: "/v3/maintenance/alarm", json: { action: "DEACTIVATE", memberID, alarm } }),
          () => "The alarm was cleared.",
          reload,
        );
      const about = ` of member ${memberID}: ${ALARMS[alarm] ?? "unknown cause"}`;
      return el("li", {}, el("b", {}, alarm), about, actionButton("Clear…", disarm));
    });
  };
  const list = makeList(read, "No alarms.");
  const explanation = "An alarm makes the cluster refuse writes until you clear it.";
  return { element: group("Alarms", explanation, list.element), load: list.load };
}

function makeLeases() {
  const read = async (reload) => {
    const { leases = [] } = await etcd("/v3/lease/leases", {});
    const shown = await Promise.all(
      leases.slice(0, MAX_LEASES).map(({ ID }) => etcd("/v3/lease/timetolive", { ID, keys: true })),
    );
    const rows = shown.map((lease) => makeLease(lease, reload));
    if (leases.length > MAX_LEASES)
      rows.push(el("li", { class: "quiet" }, `and ${number(leases.length - MAX_LEASES)} more`));
    return rows;
  };
  const list = makeList(read, "No leases.");
  const explanation = "When a lease expires, its keys are deleted. Clients renew their leases to keep the keys.";
  list.element.classList.add("leases");
  list.element.tabIndex = 0;
  return { element: group("Leases", explanation, list.element), load: list.load };
}

function makeLease({ ID, TTL, grantedTTL, keys = [] }, reload) {
  const names = keys.slice(0, 5).map(fromBase64).join(", ");
  const deleted = `This deletes ${plural(keys.length, "key")}: ${names}${keys.length > 5 ? ", …" : ""}`;
  const text = keys.length > 0 ? deleted : "The lease has no keys.";
  const revoke = () =>
    perform(
      { title: "Revoke this lease?", text, button: "Revoke", danger: true },
      () => ({ path: "/v3/lease/revoke", json: { ID } }),
      () => "The lease was revoked.",
      reload,
    );
  return el(
    "li",
    {},
    el("code", {}, BigInt(ID).toString(16)),
    ` ${TTL} of ${grantedTTL} s left, ${keys.length === 0 ? "no keys" : ""}`,
    keys.slice(0, 5).map((key) => el("a", { href: `#keys/${encodeURIComponent(fromBase64(key))}` }, fromBase64(key))),
    keys.length > 5 && ` and ${number(keys.length - 5)} more`,
    actionButton("Revoke…", revoke, "to-write"),
  );
}
