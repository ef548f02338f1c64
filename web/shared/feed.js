// Brings the events of every member to the page, and decides which members the page may reach directly.
//
// One address is enough: the member behind the page's origin relays the events of all members in one stream. That
// works through a tunnel or a load balancer, but it ends with that member, and the lessons kill members. So if the
// origin is the advertised URL of the member that answers there, the browser probably sees the cluster under its
// real addresses, and the page also listens to the others at their advertised URLs.
//
// "Probably", because `ssh -L 4001:localhost:4001` looks the same, while port 4002 belongs to some other program.
// So an address must first name the expected member in a request without a login, and http.js never sends a login
// to another loopback address. A member that is not heard directly is heard through the relay.

import { ask, HOME, isOwnOrigin, mayGoDirect, replaceLogin } from "./http.js";
import { token } from "./session.js";
import { readStream } from "./stream.js";
import { isPaused, onPause, untilActive } from "./tabs.js";

const RETRY_MS = 1000;
/** For the address of a running member that has never answered there: it is most likely out of reach for good. */
const RETRY_UNREACHABLE_MS = 60_000;
/** A member reports twice a second. After this time without an event, the other way to it takes over. */
const QUIET_MS = 1500;
const IDENTIFY = { mayLogIn: false, anonymous: true, timeoutMs: 3000 };
const MAX_IDENTIFY_MS = 20_000;
/** A stream begins with up to 100 old events, which may arrive before the list of members does. */
const MAX_BACKLOG = 200;

/** The status of the relay's last reply: null before the first, 200 while it is open, 0 if it does not answer. */
let relayStatus = null;
/** The reply to /status at the page's origin. Behind a load balancer, the next one may come from another member. */
let home = null;
/** A load balancer may have chosen a frozen member, so the first attempt is short. A slow link gets longer ones. */
let homeTimeoutMs = IDENTIFY.timeoutMs;
/** The members that the page follows, by name. */
const followers = new Map();
/** Relayed events of members that the page does not follow yet, by name. */
const backlogs = new Map();

export function originStatus() {
  return relayStatus;
}

/** The name of the member that last answered at the page's origin. */
export function homeName() {
  return home?.nodeId;
}

/** Why that member is not ready, if it has given a reason. */
export function homeNotReady() {
  return home?.notReady;
}

/** Listens to the relay for as long as the page is open. `onStranger(says)` gets the state of unfollowed members. */
export async function listen(onStranger) {
  let relay = null;
  const closeStreams = () => {
    relay?.abort();
    for (const follower of followers.values()) follower.direct?.abort();
  };
  onPause(closeStreams);
  addEventListener("bellwether-locked", closeStreams);
  for (;;) {
    await untilActive();
    relay = new AbortController();
    const used = token();
    let mayAskAgain = true;
    const status =
      (await identifyHome()) &&
      (await readStream(`${HOME}/v1/events?members=all`, relay, (_, { nodeId, event, data }) => {
        relayStatus = 200;
        // A member that starts or joins does not list itself yet. It is asked again when it does, but only once,
        // because a member with authentication never tells.
        if (event === "node" && mayAskAgain && !seesRealAddresses() && isAtOrigin(data)) {
          mayAskAgain = false;
          identifyHome().then((answered) => (mayAskAgain = !answered));
        }
        if (followers.has(nodeId)) return followers.get(nodeId).hearRelayed(event, data);
        backlogs.set(nodeId, [...(backlogs.get(nodeId) ?? []), [event, data]].slice(-MAX_BACKLOG));
        if (event === "node") onStranger(data);
      }));

    relayStatus = status === 200 ? 0 : status;
    // The origin has not failed, so the page will only be connecting again.
    if (isPaused() && status !== 401) relayStatus = null;
    backlogs.clear();
    for (const follower of followers.values()) follower.hearRelayed("gone", {});
    if (relayStatus !== null) await (status === 401 ? untilLogin(used) : sleep(RETRY_MS));
  }
}

/** Asks which member answers at the page's origin. Returns the status of the reply, which is 0 without one. */
async function identifyHome() {
  const { status, json } = await ask(null, "/status?limit=1", { ...IDENTIFY, timeoutMs: homeTimeoutMs });
  homeTimeoutMs = status ? IDENTIFY.timeoutMs : Math.min(2 * homeTimeoutMs, MAX_IDENTIFY_MS);
  if (json?.nodeId) home = json;
  return status;
}

/** Each refused request is a line in the audit log, so the page does not try again without a new login. */
async function untilLogin(refused) {
  const loggedIn = new Promise((resolve) => addEventListener("bellwether-login", resolve, { once: true }));
  if (!(await replaceLogin(refused, null, true))) await loggedIn;
}

/**
 * Calls `onEvent(name, data)` for each event of a member, and `onEnd()` whenever no way to it is left. Keeps
 * `node.isDirect` up to date. Returns a function that stops all this.
 */
export function follow(node, onEvent, onEnd) {
  const { name } = node;
  const follower = new Follower(node, onEvent, onEnd);
  followers.set(name, follower);
  // The caller has to finish its list of members first.
  queueMicrotask(() => {
    for (const [event, data] of backlogs.get(name) ?? []) follower.hearRelayed(event, data);
    backlogs.delete(name);
    follower.listenDirectly();
  });
  return () => {
    follower.isStopped = true;
    follower.direct?.abort();
    if (followers.get(name) === follower) followers.delete(name);
  };
}

/** The two ways to one member. Events pass from only one at a time, because counts of messages must not double. */
class Follower {
  /** The AbortController of the direct stream. */
  direct = null;
  isStopped = false;
  #heardDirectlyAt = -Infinity;
  #relayedAt = -Infinity;
  #hasEverAnswered = false;

  constructor(node, onEvent, onEnd) {
    Object.assign(this, { node, onEvent, onEnd });
  }

  hearRelayed(event, data) {
    const isGone = event === "gone";
    this.#relayedAt = isGone ? -Infinity : performance.now();
    if (this.isStopped || isRecent(this.#heardDirectlyAt)) return;

    // The relay is the direct stream of the member at the origin.
    this.node.isDirect = seesRealAddresses() && this.node.memberId === home.memberId;
    if (isGone) this.onEnd();
    else this.onEvent(event, data);
  }

  async listenDirectly() {
    while (!this.isStopped) {
      await untilActive();
      const { url } = this.node;
      const isRunning = isRecent(this.#relayedAt);
      const isCandidate = relayStatus !== 401 && seesRealAddresses() && !isOwnOrigin(url) && mayGoDirect(url);
      if (isCandidate && (await this.#isAt(url))) await this.#read(url);
      await sleep(isCandidate && isRunning && !this.#hasEverAnswered ? RETRY_UNREACHABLE_MS : RETRY_MS);
    }
  }

  async #isAt(url) {
    const { json } = await ask({ url, isDirect: true }, "/status?limit=1", IDENTIFY);
    return json?.memberId === this.node.memberId && json?.clusterId === home.clusterId;
  }

  async #read(url) {
    // The user may have logged in since the address was chosen.
    if (this.isStopped || isPaused() || !mayGoDirect(url)) return;
    this.direct = new AbortController();
    await readStream(`${url}/v1/events`, this.direct, (event, data) => {
      this.#heardDirectlyAt = performance.now();
      this.#hasEverAnswered = true;
      this.node.isDirect = true;
      this.onEvent(event, data);
    });

    this.#heardDirectlyAt = -Infinity;
    this.node.isDirect = false;
    // If the member itself has ended, the relay says so in a moment.
    if (!this.isStopped && !isRecent(this.#relayedAt)) this.onEnd();
  }
}

/** Whether the page's origin is the advertised URL of the member that answers there, and of no other. */
export function seesRealAddresses() {
  return home !== null && isAtOrigin(home);
}

function isAtOrigin({ memberId, members = [] }) {
  const here = members.filter(({ url }) => isOwnOrigin(url));
  return here.length === 1 && here[0].memberId === memberId;
}

function isRecent(time) {
  return performance.now() - time < QUIET_MS;
}

function sleep(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
