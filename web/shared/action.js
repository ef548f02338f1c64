// Actions of the operators' screens. Each one explains itself, asks for confirmation, sends its request
// and reports the result.

import { anyMember } from "./cluster.js";
import { askFirst, tell } from "./dialog.js";
import { el } from "./dom.js";
import { ask, call, isUnanswered, why } from "./http.js";
import { explained } from "./words.js";

/**
 * `question` is for askFirst(); null does it at once. `request(answers)` returns {path, ...options},
 * or {path, json} for etcd's calls; with `node`, that member is asked. `outcome(reply, answers)` is the message after a success,
 * and `then()` shows the new state.
 */
export async function perform(question, request, outcome, then) {
  const answers = question ? await askFirst(question) : {};
  if (!answers) return;
  const { path, json, node = anyMember(), ...options } = request(answers);
  const reply = json ? await call(node, path, json, options) : await ask(node, path, options);
  if (isUnanswered(reply)) return tell(`${why(reply)}. The change may still have been made.`, false);
  if (!reply.ok) return tell(`Error: ${why(reply)}`, false);
  tell(outcome(reply.json ?? {}, answers));
  then?.();
}

export function actionButton(label, onclick, kind = null) {
  return el("button", { type: "button", class: kind, onclick }, label);
}

/** A group of actions with a short explanation. */
export function group(title, explanation, ...children) {
  const about = el("p", { class: "quiet" }, explained(explanation));
  return el("section", { class: "panel" }, el("h2", {}, title), about, ...children);
}

/** etcd's JSON has keys and values in base64. */
export function toBase64(text) {
  return btoa(String.fromCharCode(...new TextEncoder().encode(text)));
}

export function fromBase64(text = "") {
  return new TextDecoder().decode(Uint8Array.from(atob(text), (c) => c.charCodeAt(0)));
}
