// Decides whether this tab may keep its streams of events open.
//
// A browser opens at most six connections to an address, for all tabs together, and a stream keeps one for good. So
// six tabs would leave none for any request. A tab therefore pauses while it is hidden, or while three others have
// been used more recently.

const MAX_ACTIVE = 3;
/** A short look at another tab loses no event. */
const HIDDEN_MS = 2000;

const id = Math.random();
/** The tabs that have been used since this one, and still need their streams. */
const newer = new Set();
const changes = new EventTarget();
let isAway = false;
let wasPaused = false;

export function isPaused() {
  return isAway || newer.size >= MAX_ACTIVE;
}

export function onPause(listener) {
  changes.addEventListener("pause", listener);
}

export async function untilActive() {
  if (isPaused()) await new Promise((resolve) => changes.addEventListener("resume", resolve, { once: true }));
}

/** `isNeededWhileHidden()` keeps a hidden tab going, as long as it is among the recent ones. */
export function watchTabs(isNeededWhileHidden) {
  const channel = new BroadcastChannel("bellwether-tabs");
  const announce = (isActive) => {
    isAway = !isActive;
    if (isActive) newer.clear();
    channel.postMessage({ id, isActive });
    notify();
  };
  channel.addEventListener("message", ({ data }) => {
    if (data.isActive) newer.add(data.id);
    else newer.delete(data.id);
    notify();
  });

  let leaving = null;
  const onActivity = () => {
    clearTimeout(leaving);
    if (!document.hidden) return announce(true);
    leaving = setTimeout(() => isNeededWhileHidden() || announce(false), HIDDEN_MS);
  };
  document.addEventListener("visibilitychange", onActivity);
  for (const event of ["focus", "pointerdown", "keydown", "pageshow"]) addEventListener(event, onActivity);
  addEventListener("pagehide", () => announce(false));
  onActivity();
}

function notify() {
  if (wasPaused === isPaused()) return;
  wasPaused = isPaused();
  changes.dispatchEvent(new Event(wasPaused ? "pause" : "resume"));
}
