// The options for requests about keys, and the replies.
// Each request of the user is shown with its outcome and with the `curl` command that does the same, so
// that the page teaches the interface.

import { anyMember, isReached, member, members, roleOf } from "../shared/cluster.js";
import { el, millis, reconcile, setText } from "../shared/dom.js";
import { ask, curlLine, why } from "../shared/http.js";

const SHOWN_REPLIES = 5;

/** Stands in for a member until the page hears one. */
const ORIGIN = { name: location.host, url: location.origin, isDirect: true };

const READS = [
  ["local", "local: what this member has applied"],
  ["stale", "stale: the same, also after a crash and without a leader"],
  ["linearizable", "linearizable: every acknowledged write"],
];
const WRITES = [
  ["leader", "leader: on the disk of the leader"],
  ["quorum", "quorum: on the disks of a majority"],
  ["all", "all: on the disks of all voters"],
];

/** A key as the end of a path, with its slashes where they can stay. */
export function keyInPath(key) {
  const parts = key.split("/");
  // Browsers resolve "." and ".." by themselves.
  const isPlain = parts.every((part) => part !== "." && part !== "..");
  return isPlain ? parts.map(encodeURIComponent).join("/") : encodeURIComponent(key);
}

export function keyPath(key) {
  return `/key/${keyInPath(key)}`;
}

export function makeDesk() {
  const who = el("select", { onchange: () => (chosen = who.value) });
  const reads = el("select", { value: "local" }, options(READS));
  const writes = el("select", { value: "quorum" }, options(WRITES));
  const alone = el("input", { type: "checkbox" });
  const replies = el("ol", { class: "replies", "aria-label": "Replies, newest first" });
  let chosen = null;

  /** The selected member. By default, the member that served this page, or another one that answers. */
  const node = () => member(chosen) ?? anyMember() ?? ORIGIN;

  /** The parameters that all writes have. */
  const writeOptions = () => ({ ack: writes.value, ...(alone.checked ? {} : { forward: "true" }) });

  const request = async (method, key, { query = {}, headers = {}, body } = {}) => {
    const promises = method === "GET" ? { consistency: reads.value } : writeOptions();
    const path = `${keyPath(key)}?${new URLSearchParams({ ...promises, ...query })}`;
    const asked = node();
    const reply = await ask(asked, path, { method, headers, body });
    replies.prepend(makeReply({ asked, path, method, headers, body, reply }));
    if (replies.children.length > SHOWN_REPLIES) replies.lastElementChild.remove();
    return reply;
  };

  return {
    node,
    writeOptions,
    request,
    replies,
    element: el(
      "div",
      { class: "desk" },
      el("label", {}, "Member", who),
      el("label", {}, "Consistency", reads),
      el("label", {}, "Acknowledgement", writes),
      el(
        "label",
        { class: "check", title: "By default, a follower forwards writes to the leader" },
        alone,
        "do not forward writes",
      ),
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
    },
  };
}

function options(choices) {
  return choices.map(([value, label]) => el("option", { value }, label));
}

function makeReply({ asked, path, method, headers, body, reply }) {
  const { status, ok, json, ms } = reply;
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
    el("div", { class: "curl" }, el("code", {}, line), copyButton(line)),
  );
}

function copyButton(text) {
  const copy = async () => {
    // Browsers only let secure pages write to the clipboard; localhost counts as one.
    const isCopied = await navigator.clipboard?.writeText(text).then(
      () => true,
      () => false,
    );
    setText(button, isCopied ? "copied" : "copy failed");
    setTimeout(() => setText(button, "copy"), 2000);
  };
  const button = el("button", { type: "button", "aria-label": "Copy the curl command", onclick: copy }, "copy");
  return button;
}
