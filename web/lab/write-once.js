// One write at a chosen member, which shows who can still write during a fault.

import { actionButton } from "../shared/action.js";
import { anyMember, leader, member, members } from "../shared/cluster.js";
import { clock, el, reconcile, setText } from "../shared/dom.js";
import { ask, asJson, failure } from "../shared/http.js";

const ACKS = ["quorum", "all", "leader"];

export function makeWriteOnce() {
  const target = el("select", { "aria-label": "Member that gets the write" });
  const levels = ACKS.map((level) => el("option", { value: level }, `with ack=${level}`));
  const ack = el("select", { "aria-label": "When the write is acknowledged" }, levels);
  const result = el("p", { class: "written", role: "status" });

  const write = async () => {
    const node = target.value ? member(target.value) : (leader() ?? anyMember());
    if (!node) return setText(result, "No member answers.");
    setText(result, `Waiting for ${node.name}…`);
    const path = `/key/watched?ack=${ack.value}&forward=true&timeout=2s`;
    // A paused member does not even answer that the time is over.
    const reply = await ask(node, path, { method: "PUT", timeoutMs: 4000, ...asJson(clock(Date.now())) });
    setText(result, describe(node.name, reply));
  };
  const button = actionButton("Write once", write);

  const makeOption = (name) => el("option", { value: name }, `at ${name || "the leader"}`);
  return {
    element: el("div", { class: "stack write-once" }, el("div", { class: "buttons" }, button, target, ack), result),
    update: () => reconcile(target, ["", ...members().map(({ name }) => name)], String, makeOption),
  };
}

function describe(name, reply) {
  if (!reply.ok) return failure(reply, `The write at ${name}`, "made");
  const { leaderId, acked } = reply.json;
  const how = leaderId === name ? "acknowledged the write" : `forwarded the write to ${leaderId}`;
  return `${name} ${how}. It is on the disk${acked.length === 1 ? "" : "s"} of ${acked.join(", ")}.`;
}
