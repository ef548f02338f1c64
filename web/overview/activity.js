// Client activity: the busiest clients, their slow requests, and the locks that they hold or wait for.

import { anyMember, members, reached } from "../shared/cluster.js";
import { bytes, duration, el, millis, number, setText, visible } from "../shared/dom.js";
import { ask, why } from "../shared/http.js";
import { poll, POLLED } from "../shared/poll.js";
import { makeWarning, read } from "../shared/read.js";
import { areRightsKnown, hasRootRole, mayReadAll } from "../shared/rights.js";
import { showClient, showLock, showRequest } from "./details.js";
import { makeTable } from "./table.js";

const POLL_INTERVAL_MS = 5000;
/** The row limit for clients and slow requests. `bellwether top` and the members' logs show more. */
const MAX_ROWS = 10;
const MAX_LOCKS = 50;

const NEEDS_ROOT = "Only users with the role root can see other clients' requests.";
const NEEDS_LOCKS = "Only users who may read the prefix locks/ can see the locks.";

const mayReadLocks = () => mayReadAll("locks/");

export function makeActivity() {
  const clients = makePanel("Busiest clients", "No client has sent a request recently.", {
    Client: "long",
    Users: "long",
    "Reads/s": "figure",
    "Writes/s": "figure",
    "Mean latency": "figure",
    Connections: "figure",
    Watches: "figure",
    Leases: "figure",
    "Traffic/s": "figure",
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

  pollIfAllowed([clients, slow], hasRootRole, NEEDS_ROOT, async () => {
    const replies = await Promise.all(
      reached().map(async (node) => ({ node, ...(await ask(node, "/v1/top", POLLED)) })),
    );
    const tops = replies.filter(({ ok }) => ok).map(({ node, json }) => ({ name: node.name, ...json }));
    if (tops.length === 0) return replies[0];

    const missing = members().filter((node) => !tops.some(({ name }) => name === node.name));
    const note = missing.length > 0 ? `The requests to ${missing.map(({ name }) => name).join(", ")} are missing.` : "";
    clients.show(clientRows(tops), note);
    slow.show(slowRows(tops), note);
    return null;
  });
  pollIfAllowed([locks], mayReadLocks, NEEDS_LOCKS, async () => {
    const reply = await read(anyMember(), "/v1/locks", { limit: MAX_LOCKS }, POLLED);
    if (!reply.ok) return reply;
    const note = reply.json.more ? `Only the first ${MAX_LOCKS} locks are shown.` : "";
    locks.show(reply.json.locks.map(lockRow), note, reply.warning);
    return null;
  });
  return el("div", { class: "activity" }, clients.element, slow.element, locks.element);
}

/**
 * Polls only what the user may see, because each denied request is a line in the audit log. `refresh()` fills the
 * panels, or resolves to the reply that failed.
 */
function pollIfAllowed(panels, isAllowed, explanation, refresh) {
  /** Set after a 403 that the known permissions did not predict. Polling then stops until the next login. */
  let isDenied = false;
  addEventListener("bellwether-rights", () => (isDenied = false));
  const explain = (text) => panels.forEach((panel) => panel.explain(text));

  const isWanted = () => {
    if (reached().length === 0) explain("Unknown, because this page hears no member.");
    else if (!areRightsKnown()) explain("Reading your permissions…");
    return areRightsKnown() && reached().length > 0 && panels[0].element.checkVisibility();
  };
  poll(POLL_INTERVAL_MS, isWanted, async () => {
    if (isAllowed() && !isDenied) {
      const failure = await refresh();
      if (!failure) return;
      isDenied = failure.status === 403;
      if (!isDenied) return explain(`Not available: ${why(failure)}`);
    }
    explain(explanation);
  });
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

/** A client is an address. It may use several members, each of which has counted for a different time. */
function clientRows(tops) {
  const loads = tops.flatMap(({ clients, seconds }) =>
    clients.map(({ address, user, reads, writes, totalMs }) => {
      const span = Math.max(1, seconds);
      return { address, user, reads: reads / span, writes: writes / span, totalMs: totalMs / span };
    }),
  );
  const parts = [...loads, ...tops.flatMap(({ usage = [] }) => usage)];
  const clients = [...Map.groupBy(parts, ({ address }) => address)].map(([address, own]) => {
    const sum = (...fields) => own.flatMap((part) => fields.map((field) => part[field] ?? 0)).reduce((a, b) => a + b);
    const users = [...new Set(own.map(({ user }) => user).filter(Boolean))];
    return { address, users, sum, weight: sum("reads", "writes", "connections", "watches", "leases") };
  });

  const rate = (value) => (value < 10 ? value.toFixed(1) : number(Math.round(value)));
  return clients
    .toSorted((a, b) => b.weight - a.weight)
    .slice(0, MAX_ROWS)
    .map(({ address, users, sum }) => ({
      open: () => showClient(address, tops),
      cells: [
        address,
        users.join(", ") || "–",
        rate(sum("reads")),
        rate(sum("writes")),
        millis(sum("reads", "writes") > 0 ? sum("totalMs") / sum("reads", "writes") : null),
        ...["connections", "watches", "leases"].map((field) => number(sum(field))),
        bytes(sum("receivedBytesPerSecond", "sentBytesPerSecond")),
      ],
    }));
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
  const name = [host, pid && `pid ${pid}`, label && `“${label}”`].filter(Boolean).join(" ") || value;
  return name ? `${name} (lease ${lease})` : `lease ${lease}`;
}
