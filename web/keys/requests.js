// The options for requests about keys, and the replies. Both are folded away, because few users need them.
// Each request of the user is shown with its outcome and with the `curl` command that does the same, so
// that the page teaches the interface.

import { anyMember, isReached, member, members, roleOf } from "../shared/cluster.js";
import { curlLine, makeCommand } from "../shared/command.js";
import { el, millis, reconcile, setText } from "../shared/dom.js";
import { ask, why } from "../shared/http.js";
import { read } from "../shared/read.js";

const SHOWN_REPLIES = 5;
const NO_PATH = "a browser cannot put this name into a URL. Use the bellwether command instead.";

/** Stands in for a member until the page hears one. */
const ORIGIN = { name: location.host, url: location.origin, isDirect: true };

const READS = [
  ["linearizable", "linearizable: every acknowledged write"],
  ["local", "local: what this member has applied"],
  ["stale", "stale: the same, also after a crash and without a leader"],
];
const WRITES = [
  ["leader", "leader: on the disk of the leader"],
  ["quorum", "quorum: on the disks of a majority"],
  ["all", "all: on the disks of all voters"],
];

/** Browsers resolve these path segments by themselves, even if they are percent-encoded. */
export function fitsInPath(name) {
  return name !== "." && name !== "..";
}

/** A key as the end of a path, with its slashes where they can stay. */
export function keyInPath(key) {
  const parts = key.split("/");
  return parts.every(fitsInPath) ? parts.map(encodeURIComponent).join("/") : encodeURIComponent(key);
}

export function keyPath(key) {
  return `/key/${keyInPath(key)}`;
}

export function makeDesk() {
  const who = el("select", { onchange: () => (chosen = who.value) });
  const reads = el("select", { value: "linearizable" }, options(READS));
  const writes = el("select", { value: "quorum" }, options(WRITES));
  const alone = el("input", { type: "checkbox" });
  const guard = el("input", { type: "checkbox", checked: true });
  const changes = el("span", { class: "changed" });
  const replies = el("ol", { class: "replies", "aria-label": "Replies, newest first" });
  let chosen = null;

  /** The selected member. By default, the member that served this page, or another one that answers. */
  const node = () => member(chosen) ?? anyMember() ?? ORIGIN;

  /** The parameters that all writes have. */
  const writeOptions = () => ({ ack: writes.value, forward: String(!alone.checked) });

  /** `send` may replace ask() for a write. */
  const request = async (method, key, { query = {}, headers = {}, body, send = ask } = {}) => {
    if (!fitsInPath(key)) return { status: 400, ok: false, json: { error: NO_PATH } };
    const asked = node();
    const write = async () => {
      const path = `${keyPath(key)}?${new URLSearchParams({ ...writeOptions(), ...query })}`;
      return { ...(await send(asked, path, { method, headers, body })), path };
    };
    const reply = await (method === "GET" ? read(asked, keyPath(key), { consistency: reads.value }) : write());
    replies.prepend(makeReply({ asked, method, headers, body, reply }));
    if (replies.children.length > SHOWN_REPLIES) replies.lastElementChild.remove();
    return reply;
  };

  /** Options that differ from their defaults stay in sight while they are folded away. */
  const showChanges = () => {
    const changed = [
      member(chosen) && chosen,
      reads.value !== "linearizable" && `${reads.value} reads`,
      writes.value !== "quorum" && `ack=${writes.value}`,
      alone.checked && "no forwarding",
      !guard.checked && "unconditional writes",
    ];
    setText(changes, changed.filter(Boolean).join(" · "));
  };

  const controls = el(
    "div",
    { class: "desk", onchange: showChanges },
    el("label", {}, "Member", who),
    el("label", {}, "Consistency", reads),
    el("label", {}, "Acknowledgement", writes),
    el("label", { class: "check" }, alone, "do not forward writes to the leader"),
    el("label", { class: "check" }, guard, "write only if nobody else has changed or created the key (If-Match)"),
  );

  return {
    node,
    consistency: () => reads.value,
    /** A text that changes whenever a read may have another result. */
    state: () => [node().name, node().says?.revision, node().says?.leaderId, reads.value].join(" "),
    /** Whether the editor's writes are conditional. */
    isGuarded: () => guard.checked,
    writeOptions,
    request,
    element: el(
      "div",
      { class: "expert" },
      el("details", {}, el("summary", {}, "Request options ", changes), controls),
      el("details", {}, el("summary", {}, "Recent requests, with curl commands"), replies),
    ),
    update() {
      reconcile(
        who,
        members(),
        ({ name }) => name,
        ({ name }) => el("option", { value: name }),
        (option, one) => {
          setText(option, `${one.name} (${isReached(one) ? roleOf(one) : "unreachable"})`);
        },
      );
      const value = node()?.name;
      if (value && who.value !== value) who.value = value;
      showChanges();
    },
  };
}

function options(choices) {
  return choices.map(([value, label]) => el("option", { value }, label));
}

function makeReply({ asked, method, headers, body, reply }) {
  const { status, ok, json, ms, path } = reply;
  const isFine = ok || status === 304;
  const facts = [
    isFine &&
      reply.headers.get("X-Bellwether-Revision") &&
      `store at revision ${reply.headers.get("X-Bellwether-Revision")}`,
    json?.acked && `on the disk of ${json.acked.join(", ")}`,
    json?.ack && `ack ${json.ack}`,
    json?.outcome && `outcome ${json.outcome.replace("_", " ")}`,
    status === 0 && method !== "GET" && "outcome unknown",
    millis(ms),
  ];
  const line = curlLine(asked, path, { method, headers, body });
  return el(
    "li",
    { class: isFine ? "fine" : "bad" },
    el(
      "p",
      {},
      el("b", {}, status === 0 ? "no answer" : status),
      ` ${asked.name} · ${facts.filter(Boolean).join(" · ")}`,
    ),
    !isFine && el("p", {}, why(reply)),
    makeCommand(line, "Copy the curl command"),
  );
}
