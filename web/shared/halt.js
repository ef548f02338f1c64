// Tells that a group of `bellwether run --group` has halted, and what to do.

import { clientCommand } from "./command.js";
import { el, visible } from "./dom.js";

/** `name` and `halt` are those of readGroups(). */
export function makeHalt({ name, halt }) {
  return el(
    "div",
    { class: "notice halt", role: "status" },
    el("p", {}, el("b", {}, `The group ${name} has halted`), `, because ${visible(halt.reason)}.`),
    el("p", {}, "Correct or undo the release. If the cause was something else, let the group try again:"),
    clientCommand("rollout", name, "--retry", "--wait"),
  );
}
