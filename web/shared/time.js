// The page's time: the browser's, or that of a recording, which may pass slowly or stand still.

let clock = () => performance.now();

/** Milliseconds since some moment. */
export function now() {
  return clock();
}

export function setClock(other) {
  clock = other;
}
