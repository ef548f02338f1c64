// The faults of single members, and the buttons that cause and end them.

import { actionButton, perform } from "../shared/action.js";
import { anyMember, isReached, member, members } from "../shared/cluster.js";
import { el } from "../shared/dom.js";
import { homeName } from "../shared/feed.js";
import { asJson } from "../shared/http.js";
import { makeOtherAddresses } from "./other-addresses.js";

/**
 * The actions for a member in each state. Every button keeps its place in all states, except that the button that
 * undoes an action replaces the one that was clicked. So a second click never does more harm.
 */
const ACTIONS = {
  pause: { label: "Pause", hint: "The process freezes, but its connections stay open", when: ["running"] },
  resume: { label: "Resume", hint: "The process continues", when: ["paused"] },
  start: { label: "Start", hint: "The member starts again with its data", when: ["ended"] },
  kill: { label: "Kill", hint: "The process ends at once, as in a crash", when: ["running", "paused"] },
  stop: { label: "Stop", hint: "The member transfers the leadership, and ends", when: ["running"] },
  restart: { label: "Restart", hint: "The member stops and starts again", when: ["running"] },
  wipe: { label: "Wipe…", hint: "The member loses its data and starts again", when: ["running", "paused", "ended"] },
};
/** The actions that undo others. Each one replaces its counterpart while it is possible. */
const UNDOING = { resume: "pause", start: "kill" };
/** Other faults of a running member. */
const FAULTS = {
  disk: {
    label: "The disk fails at the next write",
    path: "/v1/lab/disk",
    body: { fail: "sync", path: ".seg" },
    done: "the next write to the log fails, and the member stops",
  },
  full: {
    label: "The disk is full at the next write",
    path: "/v1/lab/disk",
    body: { fail: "full", path: ".seg" },
    done: "the next write to the log finds no free space",
  },
  clock: {
    label: "The clock jumps one hour ahead",
    path: "/v1/lab/clock",
    body: { aheadMs: 3_600_000 },
    done: "the clock is one hour ahead. Elections and leases do not depend on it",
  },
  right: {
    label: "The clock is correct again",
    path: "/v1/lab/clock",
    body: { aheadMs: 0 },
    done: "the clock is correct",
  },
  stall: {
    label: "The process is busy for 3 seconds",
    path: "/v1/lab/stall",
    method: "POST",
    body: { thread: "core", ms: 3000 },
    done: "the process was busy for 3 seconds",
  },
};

/**
 * The buttons for one member. `isolate(names)` cuts its links, and `then()` shows the new state.
 * `show(state)` shows the buttons for a state of the process: running, paused or ended.
 */
export function makeFaultButtons(nodeId, isolate, then) {
  const actions = Object.entries(ACTIONS).map(([action, { label, hint }]) => {
    const isHarsh = action === "kill" || action === "wipe";
    const button = actionButton(label, () => act(nodeId, action, then), isHarsh ? "danger" : null);
    button.classList.toggle("toggle", Object.entries(UNDOING).flat().includes(action));
    button.title = hint;
    button.setAttribute("aria-label", `${label.replace("…", "")} ${nodeId}: ${hint}`);
    return [action, button];
  });
  const buttons = new Map(actions);
  const alone = actionButton("Isolate", () => isolate([nodeId]));
  alone.title = "The member runs, but all its links are cut";
  alone.setAttribute("aria-label", `Isolate ${nodeId}`);
  const more = actionButton("Fault…", () => causeFault(nodeId));
  more.setAttribute("aria-label", `Cause a fault on ${nodeId}`);
  const addresses = nodeId === homeName() && makeOtherAddresses();
  return {
    element: el("div", { class: "buttons faults" }, [...buttons.values()], alone, more, addresses),
    show(state) {
      for (const [action, button] of buttons) button.disabled = !ACTIONS[action].when.includes(state);
      for (const [undoing, undone] of Object.entries(UNDOING)) {
        buttons.get(undoing).hidden = buttons.get(undoing).disabled;
        buttons.get(undone).hidden = !buttons.get(undoing).disabled;
      }
      for (const button of [alone, more]) button.disabled = state !== "running";
    },
  };
}

async function act(nodeId, action, then) {
  const question = action === "wipe" && {
    title: `Wipe ${nodeId}?`,
    text: "All data of this member is deleted. Then the other members send it theirs.",
    button: `Wipe ${nodeId}`,
    danger: true,
  };
  const path = `/v1/lab/nodes/${encodeURIComponent(nodeId)}`;
  const request = { node: another(nodeId), path, method: "PUT", ...asJson({ action }) };
  await perform(
    question || null,
    () => request,
    ({ done }) => done,
  );
  then();
}

function causeFault(nodeId) {
  const options = Object.entries(FAULTS).map(([name, { label }]) => [name, label]);
  return perform(
    { title: `Cause a fault on ${nodeId}`, button: "Cause it", fields: [{ name: "kind", label: "Fault", options }] },
    ({ kind }) => {
      const { path, method = "PUT", body } = FAULTS[kind];
      return { node: member(nodeId), path, method, ...asJson(body) };
    },
    (_, { kind }) => `${nodeId}: ${FAULTS[kind].done}.`,
  );
}

/** A member cannot report its own end, so another member is asked if possible. */
function another(nodeId) {
  const own = anyMember();
  if (member(nodeId) !== own) return own;
  return members().find((node) => isReached(node) && node.name !== nodeId) ?? own;
}
