// The log lines of all members, merged by time: the lines that `bellwether up` prints, except those about
// writes.

import { on } from "../shared/cluster.js";
import { clock, el } from "../shared/dom.js";
import { isReplay } from "../replay/replay.js";

const MAX_LINES = 200;

export function makeStory() {
  // Changes of the leader are announced elsewhere; reading out every line would never end.
  const lines = el("ol", { class: "story", tabindex: 0, "aria-label": "Events of all members, oldest first" });
  /** False while the user reads older lines. */
  let isAtEnd = true;
  let scrolledTo = 0;
  lines.addEventListener("scroll", () => {
    const isNearEnd = lines.scrollHeight - lines.scrollTop - lines.clientHeight < 30;
    // New lines also move the end away, so only scrolling up leaves the end.
    isAtEnd = isNearEnd || (isAtEnd && lines.scrollTop >= scrolledTo);
    scrolledTo = lines.scrollTop;
  });
  on("told", (node, { ms, line, election }) => {
    // Streams open one after the other, so a line may belong further up. A recording is in its order already.
    const next = isReplay() ? null : [...lines.children].find((later) => later.ms > ms);
    lines.insertBefore(makeLine(node.name, ms, line, election), next ?? null);
    if (lines.children.length > MAX_LINES) lines.firstElementChild.remove();
  });
  on("reset", () => lines.replaceChildren());
  const update = () => {
    if (isAtEnd) lines.scrollTop = lines.scrollHeight;
  };
  return { element: lines, update };
}

function makeLine(name, ms, line, election) {
  const isTurn = ["won", "resumed"].includes(election?.step);
  const entry = el(
    "li",
    { class: isTurn ? "turn" : null },
    el("time", {}, clock(ms)),
    el("b", {}, name),
    el("span", {}, line),
  );
  entry.ms = ms;
  return entry;
}
