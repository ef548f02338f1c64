// Ends all faults in the lab, so that each lesson begins on a whole cluster.

import { clientsAck, setClientsAck } from "./clients.js";
import { isReached, leader, members, reached } from "../shared/cluster.js";
import { tell } from "../shared/dialog.js";
import { ask, asJson, why } from "../shared/http.js";
import { hasFaults } from "./links.js";
import { lessonUnderWay } from "./progress.js";
import { askAround, playStep } from "./supervisor.js";

/** Longer than a member takes to start, and than an election on a busy machine. */
const TIMEOUT_MS = 30_000;
const POLL_INTERVAL_MS = 100;
/** The last step of lessons/_switches.toml. */
const END_OTHER_CLUSTER = "_switches/3";

/** The last repair. Repairs run one after the other, because they may need different election policies. */
let last = Promise.resolve();

/**
 * Returns {isWhole, hasRepaired, text}. The text says what was repaired, and is empty if nothing was broken.
 * Afterwards the cluster has the election policy of the open lesson, or else its own.
 */
export function repair() {
  const lesson = lessonUnderWay() ?? "own";
  const run = () => repairAll(lesson);
  last = last.then(run, run);
  return last;
}

/**
 * Ends the faults of a lesson while the page goes away. It cannot wait for any reply, so all requests are sent at
 * once. They also start the member that served this page, without which the page could not be loaded again.
 */
export function repairAtOnce() {
  const options = { keepalive: true, quiet: true, mayLogIn: false };
  for (const node of members()) {
    // A member that was paused a moment ago still counts as reached, so the others are asked about each member.
    for (const other of reached().filter((one) => one !== node)) {
      const path = `/v1/lab/nodes/${encodeURIComponent(node.name)}`;
      for (const action of ["start", "resume"]) ask(other, path, { ...put({ action }), ...options });
    }
    endFaults(node, options);
  }
  setClientsAck("quorum", options);
  playStep(END_OTHER_CLUSTER, options);
}

/** The same with a message. `otherwise` is the message if nothing was broken. */
export async function healEverything(otherwise = "") {
  const result = await repair();
  if (result.text || otherwise) tell(result.text || otherwise, result.isWhole);
  return result;
}

async function repairAll(lesson) {
  if (reached().length === 0) {
    const text = 'No member answers. Start one with "bellwether node start" in a terminal.';
    return { isWhole: false, hasRepaired: false, text };
  }
  const done = await runAll();
  // A member has to answer before its links can be healed.
  await until(() => members().every(isHere));
  done.push(...(await healAll()), ...(await resetClients()));
  const switched = await playStep(`election/${lesson}`);
  const isWhole = switched.ok && (await until(isClusterWhole));
  const text = [
    done.length > 0 && `Repaired: ${done.join(", ")}.`,
    switched.ok ? switched.json.trace.join(" ") : `Cannot set the election policy: ${why(switched)}.`,
    switched.ok && !isWhole && "Not all members follow a leader yet.",
  ];
  return { isWhole, hasRepaired: done.length > 0, text: text.filter(Boolean).join(" ") };
}

/** Starts the members that have ended, and resumes those that are paused. */
async function runAll() {
  const { json } = await askAround("/v1/lab/nodes", { quiet: true });
  const idle = (json?.nodes ?? []).filter(({ state }) => state !== "running");
  const replies = await Promise.all(
    idle.map(({ nodeId, state }) =>
      askAround(`/v1/lab/nodes/${encodeURIComponent(nodeId)}`, put({ action: state === "paused" ? "resume" : "start" })),
    ),
  );
  return replies.filter(({ ok }) => ok).map((reply) => reply.json.done);
}

async function healAll() {
  const healed = await Promise.all(reached().map(healMember));
  return [...new Set(healed.flat())];
}

async function healMember(node) {
  const [network, disk] = await Promise.all(["network", "disk"].map((part) => ask(node, `/v1/lab/${part}`)));
  await endFaults(node);
  // A member does not report whether its clock was wrong.
  return [
    network.json?.links?.some(hasFaults) && "the links are healed",
    disk.json?.armed && `the disk of ${node.name} works`,
  ].filter(Boolean);
}

function endFaults(node, options = {}) {
  return Promise.all([
    ask(node, "/v1/lab/network", { method: "DELETE", ...options }),
    ask(node, "/v1/lab/disk", { ...put({ fail: null }), ...options }),
    ask(node, "/v1/lab/clock", { ...put({ aheadMs: 0 }), ...options }),
  ]);
}

async function resetClients() {
  const before = clientsAck();
  await setClientsAck("quorum");
  const other = await playStep(END_OTHER_CLUSTER);
  return [
    other.json?.events?.some(({ otherCluster }) => otherCluster === "end") && "the second cluster has ended",
    before === "none" && "the clients write again",
    !["none", "quorum"].includes(before) && "the clients write with ack=quorum",
  ].filter(Boolean);
}

function put(body) {
  return { method: "PUT", ...asJson(body) };
}

/** A member that this page has never reached delays nothing. */
function isHere(node) {
  return !node.says || isReached(node);
}

function isClusterWhole() {
  const first = leader();
  return (
    first !== null &&
    members().every(isHere) &&
    reached().every(({ says }) => says.leaderId === first.name && !says.notReady)
  );
}

/** Waits until the condition holds. Returns false if it takes too long. */
async function until(condition) {
  const end = performance.now() + TIMEOUT_MS;
  while (!condition()) {
    if (performance.now() > end) return false;
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
  }
  return true;
}
