// Actions of the operators' screens. Each one explains itself, asks for confirmation, sends its request
// and reports the result.

import { anyMember } from "./cluster.js";
import { askFirst, reportErrors, tell } from "./dialog.js";
import { el, setAttribute } from "./dom.js";
import { ask, call, failure } from "./http.js";
import { explained } from "./words.js";

/**
 * `question` is for askFirst(); null does it at once. `request(answers)` resolves to {path, ...options}, or to
 * {path, json} for etcd's calls; with `node`, that member is asked. It throws if the request must not be sent.
 * `outcome(reply, answers)` reports a success, and returns its message if it has one. `then()` shows the new state.
 */
export function perform(question, request, outcome, then) {
  const submit = async (answers = {}) => {
    const { path, json, node = anyMember(), ...options } = await request(answers);
    const reply = json ? await call(node, path, json, options) : await ask(node, path, options);
    // A request that has failed may have changed something, too.
    then?.();
    if (!reply.ok) throw new Error(failure(reply, "The change", "made"));
    const message = outcome(reply.json ?? {}, answers);
    if (message) tell(message);
  };
  return question ? askFirst({ ...question, submit }) : reportErrors(submit);
}

/** The button ignores clicks while its action runs. Unlike a disabled button, it keeps the focus. */
export function actionButton(label, action, kind = null) {
  const onclick = async (event) => {
    if (button.ariaDisabled) return;
    setAttribute(button, "aria-disabled", "true");
    try {
      await action(event);
    } finally {
      setAttribute(button, "aria-disabled", null);
    }
  };
  const button = el("button", { type: "button", class: kind, onclick }, label);
  return button;
}

/** A group of actions with a short explanation. */
export function group(title, explanation, ...children) {
  const about = el("p", { class: "quiet" }, explained(explanation));
  return el("section", { class: "panel" }, el("h2", {}, title), about, ...children);
}
