// Shows that somebody else has written the open key: who it was, and what a save would do to their value.

import { actionButton } from "../shared/action.js";
import { el, moment, plural, setText, visible } from "../shared/dom.js";
import { ask } from "../shared/http.js";
import { POLLED } from "../shared/poll.js";
import { atLeast } from "../shared/read.js";
import { toText } from "./layout.js";
import { keyInPath } from "./requests.js";
import { compare } from "./version-parts.js";

/** A sentence about the write that has made `theirs`, a stored value, or about the key's deletion if that is null. */
export async function describeChange(desk, key, theirs) {
  const query = new URLSearchParams({ limit: 1, ...atLeast(theirs?.revision ?? 0) });
  if (theirs) query.set("before", theirs.revision + 1);
  const { json } = await ask(desk.node(), `/v1/history/${keyInPath(key)}?${query}`, POLLED);
  // The history may be compacted or out of reach, and it has no users while authentication is off.
  const { user, time, expired } = json?.versions?.find(({ deleted = false }) => deleted === !theirs) ?? {};

  const when = time ? ` at ${moment(Date.parse(time))}` : "";
  if (expired) return `This key expired${when}.`;
  const verb = !theirs ? "deleted" : theirs.version === 1 ? "created" : "changed";
  const author = user === undefined ? "" : ` by ${visible(user)}`;
  return `This key was ${verb}${author}${when}${theirs ? `, in revision ${theirs.revision}` : ""}.`;
}

/** `mine()` returns what a save would store. `overwrite(theirs)` gets the stored value that is shown, or null. */
export function makeConflict(mine, { overwrite, load }) {
  let theirs = null;
  const headline = el("p", { role: "status" });
  const difference = el("div");
  const buttons = [
    actionButton("Save anyway", () => overwrite(theirs), "danger to-write"),
    actionButton("Load the current value", load),
  ];
  const element = el(
    "div",
    { class: "notice conflict", hidden: true },
    headline,
    difference,
    el("div", { class: "buttons" }, buttons),
  );

  const update = () => {
    difference.hidden = theirs === null;
    if (element.hidden || theirs === null) return difference.replaceChildren();
    // More unchanged lines would push the colleague's change off a laptop's screen.
    const lines = compare({ kind: theirs.kind, shown: toText(theirs) }, mine(), 1);
    const isChanged = (line) => line?.matches(".added, .removed");
    const places = [...lines.children].filter((line) => isChanged(line) && !isChanged(line.nextElementSibling)).length;
    const where = places > 1 ? `, in ${plural(places, "place")}` : "";
    difference.replaceChildren(el("small", {}, `Saving replaces the current value (-) with yours (+)${where}:`), lines);
  };
  return {
    element,
    update,
    /** The value that the page has seen last, which is `own` unless there is a conflict. */
    newest: (own) => (element.hidden ? own : theirs),
    show(text, stored) {
      theirs = stored;
      element.hidden = false;
      setText(headline, text);
      update();
    },
    hide: () => (element.hidden = true),
  };
}
