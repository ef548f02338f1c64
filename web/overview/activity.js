// Client activity: the busiest clients and prefixes, slow requests, and the locks that clients hold or wait for.

import { anyMember, members, reached } from "../shared/cluster.js";
import { bytes, duration, el, millis, number, setText, visible } from "../shared/dom.js";
import { ask, expectOk } from "../shared/http.js";
import { keepCurrent } from "../shared/live.js";
import { POLLED } from "../shared/poll.js";
import { makeWarning, read } from "../shared/read.js";
import { hasRootRole, mayReadAll } from "../shared/rights.js";
import { showClient, showLock, showPrefix, showRequest } from "./details.js";
import { makeTable } from "./table.js";

/** The row limit for clients and slow requests. `bellwether top` and the members' logs show more. */
const MAX_ROWS = 10;
const MAX_LOCKS = 50;

const NEEDS_ROOT = "Only users with the role root can see other clients' requests.";
const NEEDS_LOCKS = "Only users who may read the prefix locks/ can see the locks.";

const LOAD = { "Reads/s": "figure", "Writes/s": "figure", "Mean latency": "figure" };

export function makeActivity() {
  const clients = makePanel("Busiest clients", "No client has sent a request recently.", { Client: "long", ...LOAD });
  const prefixes = makePanel("Busiest keys and folders", "No key was used.", { Prefix: "long", ...LOAD });
  const usage = makePanel("Connections by address", "No client is connected.", {
    Address: "long",
    Connections: "figure",
    Watches: "figure",
    Leases: "figure",
    "In/s": "figure",
    "Out/s": "figure",
  });
  const slow = makePanel("Slow requests", "No request was slow.", {
    Request: "long",
    Client: "long",
    Member: "",
    Outcome: "",
    Took: "figure",
    Ago: "figure",
  });
  const locks = makePanel("Locks", "No locks are held.", {
    Lock: "long",
    Holder: "long",
    Age: "figure",
    "Fencing token": "figure",
    Waiting: "figure",
    "Waiters, next first": "long",
  });

  const readTop = async () => {
    const replies = await Promise.all(
      reached().map(async (node) => ({ node, ...(await ask(node, "/v1/top", POLLED)) })),
    );
    const tops = replies.filter(({ ok }) => ok).map(({ node, json }) => ({ name: node.name, ...json }));
    if (tops.length === 0) expectOk(replies[0]);

    const missing = members().filter((node) => node.started && !tops.some(({ name }) => name === node.name));
    const note = missing.length > 0 ? `The requests to ${missing.map(({ name }) => name).join(", ")} are missing.` : "";
    clients.show(clientRows(tops), note);
    prefixes.show(prefixRows(tops), note);
    usage.show(usageRows(tops), note);
    slow.show(slowRows(tops), note);
  };
  const readLocks = async () => {
    const { json, warning } = expectOk(await read(anyMember(), "/v1/locks", { limit: MAX_LOCKS }, POLLED));
    locks.show(json.locks.map(lockRow), json.more ? `Only the first ${MAX_LOCKS} locks are shown.` : "", warning);
  };

  const explain = (text) => [clients, prefixes, usage, slow].forEach((panel) => panel.explain(text));
  keepCurrent(clients.element, { refresh: readTop, explain, isAllowed: hasRootRole, denial: NEEDS_ROOT });
  const isAllowed = () => mayReadAll("locks/");
  keepCurrent(locks.element, { refresh: readLocks, explain: locks.explain, isAllowed, denial: NEEDS_LOCKS });

  const load = el("div", { class: "columns even" }, clients.element, prefixes.element);
  return el("div", { class: "activity" }, load, usage.element, slow.element, locks.element);
}

function makePanel(title, empty, columns) {
  const table = makeTable(title, columns);
  const note = el("p", { class: "quiet" });
  const warning = makeWarning();
  const element = el("section", { class: "panel" }, el("h2", {}, title), warning.element, table.element, note);
  const fill = (rows, text, doubt) => {
    warning.show(doubt);
    table.show(rows.map(({ cells, open }) => ({ cells: cells.map(visible), open })));
    table.element.hidden = rows.length === 0;
    setText(note, text);
    note.hidden = !text;
  };
  return {
    element,
    show: (rows, text, doubt) => fill(rows, rows.length > 0 ? text : `${empty} ${text}`, doubt),
    explain: (text) => fill([], text),
  };
}

/** As in `bellwether top`, a client is an address with a user. */
function clientRows(tops) {
  const nameOf = ({ address, user }) => (user ? `${address} (${user})` : address);
  return loadRows(tops, "clients", nameOf, ({ address }) => showClient(address, tops));
}

function prefixRows(tops) {
  return loadRows(tops, "prefixes", ({ prefix }) => prefix || "(all keys)", ({ prefix }) => showPrefix(prefix));
}

/** Adds up one `list` of all members, each of which has counted for a different time. */
function loadRows(tops, list, nameOf, open) {
  const loads = tops.flatMap((top) => top[list].map((load) => ({ ...load, seconds: Math.max(1, top.seconds) })));
  const rate = (value) => (value < 10 ? value.toFixed(1) : number(Math.round(value)));
  return [...Map.groupBy(loads, nameOf)]
    .map(([name, own]) => {
      const perSecond = (field) => own.reduce((sum, load) => sum + load[field] / load.seconds, 0);
      const [reads, writes, ms] = ["reads", "writes", "totalMs"].map(perSecond);
      const cells = [name, rate(reads), rate(writes), millis(reads + writes > 0 ? ms / (reads + writes) : null)];
      return { cells, open: () => open(own[0]), weight: reads + writes };
    })
    .toSorted((a, b) => b.weight - a.weight)
    .slice(0, MAX_ROWS);
}

function usageRows(tops) {
  const parts = tops.flatMap(({ usage = [] }) => usage);
  return [...Map.groupBy(parts, ({ address }) => address)]
    .map(([address, own]) => {
      const sum = (field) => own.reduce((total, part) => total + part[field], 0);
      const held = ["connections", "watches", "leases"].map(sum);
      const traffic = ["receivedBytesPerSecond", "sentBytesPerSecond"].map(sum);
      const cells = [address, ...held.map(number), ...traffic.map(bytes)];
      return { cells, open: () => showClient(address, tops), weight: held.reduce((a, b) => a + b) };
    })
    .toSorted((a, b) => b.weight - a.weight)
    .slice(0, MAX_ROWS);
}

function slowRows(tops) {
  return tops
    .flatMap(({ name, slow = [] }) => slow.map((request) => ({ ...request, name })))
    .toSorted((a, b) => a.agoSeconds - b.agoSeconds)
    .slice(0, MAX_ROWS)
    .map((request) => {
      const { operation, key, client, user, name, outcome, ms, agoSeconds } = request;
      const sender = [user, client].filter(Boolean).join(" at ") || "–";
      const cells = [`${operation} ${key ?? ""}`, sender, name, outcome, millis(ms), duration(agoSeconds)];
      return { cells, open: () => showRequest(request) };
    });
}

function lockRow(lock) {
  const { name, holder, waiters, waiting } = lock;
  const queue = [...waiters.map(contender), ...(waiting > waiters.length ? ["…"] : [])];
  const token = String(holder.fencingToken);
  const cells = [name, contender(holder), duration(holder.age), token, number(waiting), queue.join(", ") || "–"];
  return { cells, open: () => showLock(lock, contender) };
}

/** Our clients describe themselves. Those of etcd may have put anything into the value of their key. */
function contender({ host, pid, label, value, lease }) {
  // The beginning of a JSON object helps nobody.
  const text = value.startsWith("{") ? "" : value;
  const name = [host, pid && `pid ${pid}`, label && `“${label}”`].filter(Boolean).join(" ") || text;
  return name ? `${name} (lease ${lease})` : `lease ${lease}`;
}
