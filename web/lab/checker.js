// The result of the lab's checker. Clients write and read all the time. If their history is not
// linearizable, one sentence tells the contradiction, and the operations are drawn as bars in time.

import { group } from "../shared/action.js";
import { clientsAck, findings, setClientsAck } from "./clients.js";
import { tellContradiction } from "./contradiction.js";
import { tell } from "../shared/dialog.js";
import { el, number, plural, setAttribute, setText } from "../shared/dom.js";
import { why } from "../shared/http.js";
import { makeWriteOnce } from "./write-once.js";

/** `showOtherCluster(other)` gets the second cluster of the lesson "Two leaders", which comes with the findings. */
export function makeChecker(showOtherCluster) {
  const clients = el("input", { type: "checkbox", role: "switch", checked: true, onchange: () => switchClients() });
  const said = el("p", { class: "checked" });
  const details = el("p", { class: "quiet" });
  const proof = el("div", { class: "stack" });
  const writeOnce = makeWriteOnce();
  const element = group(
    "Consistency checker",
    "Background clients write and read all the time. The checker looks for lost writes and stale reads.",
    el("label", { class: "check" }, clients, "Background clients"),
    said,
    details,
    proof,
    writeOnce.element,
  );
  let isSwitching = false;
  let shown = null;

  const switchClients = async () => {
    isSwitching = true;
    const reply = await setClientsAck(clients.checked ? "quorum" : "none");
    isSwitching = false;
    if (!reply.ok) tell(`Error: ${why(reply)}`, false);
    refresh();
  };

  const refresh = async () => {
    const reply = await findings();
    if (!reply.ok) return;
    showOtherCluster(reply.json.otherCluster ?? null);
    const isResting = clientsAck() === "none";
    if (!isSwitching) clients.checked = !isResting;
    const { violation } = reply.json;
    const { tone, title, detail } = sumUp(reply.json, isResting);
    setAttribute(said, "class", `checked ${tone}`);
    setText(said, title);
    setText(details, detail);
    const key = JSON.stringify(violation);
    if (key === shown) return;
    shown = key;
    proof.replaceChildren(...(violation ? prove(violation) : []));
  };
  return { element, refresh, update: writeOnce.update };
}

function sumUp({ rounds, operations, acknowledgedWrites, violation }, isResting) {
  const counts = `${number(operations)} operations, ${number(acknowledgedWrites)} acknowledged writes`;
  if (violation) {
    return { tone: "bad", title: tellContradiction(violation).sentence, detail: `A contradiction at ${violation.key}.` };
  }
  if (isResting) return { tone: "", title: "The clients rest.", detail: "Write once, and watch the write in the picture." };
  if (rounds === 0) return { tone: "", title: "Checking the first operations…", detail: counts };
  return { tone: "good", title: "No contradiction.", detail: counts };
}

/** The operations that contradict each other. All others are folded away. */
function prove(violation) {
  const { operations } = violation;
  const { matters } = tellContradiction(violation);
  const draw = makeScale(operations);
  const others = operations.filter((one) => !matters.includes(one));
  return [
    el("ol", { class: "bars", "aria-label": "Operations that contradict each other" }, matters.map(draw)),
    others.length > 0 &&
      el(
        "details",
        {},
        el("summary", {}, plural(others.length, "other operation")),
        el("ol", { class: "bars" }, others.map(draw)),
      ),
  ].filter(Boolean);
}

/** Draws an operation from its call to its reply. Without a reply, it may still take effect. */
function makeScale(operations) {
  const start = Math.min(...operations.map(({ from }) => from));
  const end = Math.max(...operations.map(({ from, to }) => to ?? from));
  const percent = (moment) => (100 * (moment - start)) / Math.max(1, end - start);
  return ({ client, text, from, to, impossible }) => {
    const bar = el("span", { class: to === null ? "bar endless" : "bar" });
    bar.style.left = `${percent(from)}%`;
    bar.style.width = `${percent(to ?? end) - percent(from)}%`;
    const words = `client ${client}: ${text}`;
    return el(
      "li",
      { class: impossible ? "impossible" : null },
      el("span", {}, impossible ? `${words} ✗ impossible result` : words),
      el("span", { class: "track" }, bar),
    );
  };
}
