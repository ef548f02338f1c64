// Downloads a backup, and compacts the history.

import { actionButton, group, perform } from "../shared/action.js";
import { anyMember, member, newestRevision } from "../shared/cluster.js";
import { clientCommand } from "../shared/command.js";
import { bytes, el, saveFile, setText } from "../shared/dom.js";
import { homeName } from "../shared/feed.js";
import { ask, expectOk, HOME, routeTo } from "../shared/http.js";
import { isLeaderless } from "../shared/read.js";
import { token } from "../shared/session.js";

const PATH = "/v1/snapshot";
/** A member measures a large store before it sends the first byte. */
const SILENCE_MS = 60_000;
/** The words of `bellwether snapshot save`. */
const POSSIBLY_STALE =
  "Warning: its node had no contact with a leader, so it may lack writes that were acknowledged before it was saved.";

/** `then()` is called after a compaction. */
export function makeBackup(then) {
  const state = el("div", { class: "backup", role: "status" });
  return group(
    "Backup and history",
    "A backup contains all keys, their history, leases and users. Protect it like the cluster itself.",
    el(
      "div",
      { class: "buttons" },
      actionButton("Download a backup", () => download(state), "primary"),
      actionButton("Compact history…", () => compact(then)),
    ),
    state,
  );
}

/** The result stays in `state`, because the user may have looked away during a long download. */
async function download(state) {
  const name = `bellwether-${new Date().toISOString().slice(0, 10)}.db`;
  // A link takes no memory, but it cannot send a token, and only the page's own origin may name the file.
  if (!token() && routeTo(anyMember()).base === HOME) return followLink(state, name);

  const keepPage = (event) => event.preventDefault();
  addEventListener("beforeunload", keepPage);
  await fetchAndSave(state, name).finally(() => removeEventListener("beforeunload", keepPage));
}

/** The page sees nothing of this response, so the warning comes from what the member has reported. */
function followLink(state, name) {
  el("a", { href: HOME + PATH, download: name }).click();
  state.replaceChildren(el("p", {}, `Look for ${name} in the downloads of your browser.`));
  const source = member(homeName()) ?? anyMember();
  if (source && isLeaderless(source)) state.append(el("p", { class: "notice" }, POSSIBLY_STALE));
}

async function fetchAndSave(state, name) {
  const bar = el("progress", { "aria-label": "Backup" });
  // A screen reader must not read out each step.
  const amount = el("p", { "aria-hidden": "true" }, "Waiting for the member…");
  state.replaceChildren(bar, amount);
  const onProgress = (received, total) => {
    // A proxy may leave out the length.
    if (total > 0) bar.value = received / total;
    setText(amount, total > 0 ? `${bytes(received)} of ${bytes(total)}` : bytes(received));
  };

  try {
    const { blob, headers } = expectOk(await ask(anyMember(), PATH, { onProgress, timeoutMs: SILENCE_MS }));
    // A browser that has had no room for a blob says so only when the blob is read.
    await blob.slice(-1).arrayBuffer();
    saveFile(name, blob);
    const revision = headers.get("X-Bellwether-Revision");
    state.replaceChildren(el("p", {}, `${name}: ${bytes(blob.size)}, at revision ${revision}.`));
    if (headers.has("X-Bellwether-May-Be-Older")) state.append(el("p", { class: "notice" }, POSSIBLY_STALE));
  } catch (error) {
    const text = `The backup failed: ${error.message}. Try again, or use this command:`;
    state.replaceChildren(el("p", { class: "warning" }, text), clientCommand("snapshot", "save", name));
  }
}

function compact(then) {
  return perform(
    {
      title: "Compact the history?",
      text: "Values that were replaced before this revision can no longer be read. Current values stay.",
      button: "Compact",
      danger: true,
      fields: [{ name: "revision", label: "Up to revision", type: "number", min: 1, value: newestRevision() }],
    },
    ({ revision }) => ({ path: `/v1/compact?revision=${revision}&forward=true`, method: "POST" }),
    ({ compactedRevision }) => `The history before revision ${compactedRevision} was deleted.`,
    then,
  );
}
