// A command for a terminal, with a button that copies it.

import { nearestMember } from "./cluster.js";
import { el, setText } from "./dom.js";
import { routeTo } from "./http.js";
import { user } from "./session.js";

const CONFIRMATION_MS = 2000;

/** The first child has the text, which the caller may change. */
export function makeCommand(text = "", label = "Copy the command") {
  const code = el("code", {}, text);
  const copy = async () => {
    setText(button, (await copyText(code)) ? "copied" : "copy failed");
    setTimeout(() => setText(button, "copy"), CONFIRMATION_MS);
  };
  const button = el("button", { type: "button", "aria-label": label, onclick: copy }, "copy");
  return el("div", { class: "command" }, code, button);
}

/** A `bellwether` command that reaches this cluster as the same user. */
export function clientCommand(...words) {
  const flags = ["--endpoint", routeTo(nearestMember()).base, ...(user() ? ["--user", user()] : [])];
  return makeCommand(["bellwether", ...words, ...flags].map(shellWord).join(" "));
}

/** The `curl` command that does the same as ask(). */
export function curlLine(node, path, { method = "GET", headers = {}, body } = {}) {
  const route = routeTo(node);
  const words = ["curl"];
  if (user()) words.push("-u", user());
  if (method !== "GET") words.push("-X", method);
  for (const [name, value] of Object.entries({ ...headers, ...route.headers })) words.push("-H", `${name}: ${value}`);
  // Long values belong into a file, and so do those that are not text.
  const isInline = typeof body === "string" && body.length <= 2000;
  if (body !== undefined) words.push(...(isInline ? ["--data-raw", body] : ["--data-binary", "@value"]));
  return [...words, route.base + path].map(shellWord).join(" ");
}

async function copyText(element) {
  try {
    await navigator.clipboard.writeText(element.textContent);
    return true;
  } catch {
    // Only localhost and HTTPS have that API, but any page may copy its selection.
    getSelection().selectAllChildren(element);
    return document.execCommand("copy");
  }
}

/** The text as one word of a POSIX shell. */
export function shellWord(text) {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`;
}
