// The open key: its value, a field to change it, and its history.
//
// The editor follows the key while it is open, but only the user replaces text that the user has typed. Each version
// that a read finds goes through meet(): it replaces an unedited text, and otherwise becomes a conflict. A write has
// the version on the screen as its condition.

import { actionButton } from "../shared/action.js";
import { askFirst, tell } from "../shared/dialog.js";
import { bytes, el, number, saveFile, setAttribute, setText, visible } from "../shared/dom.js";
import { ask, failure, mayPass, sameCluster, why } from "../shared/http.js";
import { hasResult, makeWarning, read } from "../shared/read.js";
import { mayWrite, mayWriteSome } from "../shared/rights.js";
import { isHandedOver } from "../shared/session.js";
import { makeAttempts } from "./attempts.js";
import { describeChange, makeConflict } from "./conflict.js";
import { makeHistory } from "./history.js";
import { fitsInPath, keyPath } from "./requests.js";
import { withBytes, withStored } from "./stored.js";
import { sizeOf } from "./text.js";
import { makeTimeToLive } from "./ttl.js";
import { makeValueField } from "./value-field.js";

/** The width at which keys.css puts the editor below the list. */
const ONE_COLUMN = "(max-width: 900px)";

/** `open(key)` shows another key. `changed()` is called after each write. `leave()` focuses the list. */
export function makeEditor(desk, { open, changed, leave }) {
  /** Null in the form of a new key. */
  let key = null;
  /** The version on which the text is based, from withStored(). Null if there is none. */
  let stored = null;
  /** Whether the last read found no such key, which may still have a history. */
  let isMissing = false;
  /** Opening another key replaces this, which discards the responses that are still on their way. */
  let visit = makeVisit();
  /** The open folder, with which the name of a new key begins. */
  let folder = "";
  /** Whether the user has asked for the form of a new key. Otherwise a folder opens on its recent changes. */
  let wantsNewKey = false;

  const title = el("h2");
  const facts = el("p", { class: "quiet" });
  const warning = makeWarning();
  const notice = makeWarning();
  const name = el("input", { type: "text", spellcheck: "false", autocomplete: "off", placeholder: "user/alice" });
  const nameField = el("label", { class: "field" }, "Key", name);
  const save = el("button", { type: "submit", class: "primary to-write" }, "Save");
  const field = makeValueField((isPartial) => (save.disabled = isPartial));
  const conflict = makeConflict(field.compared, { overwrite: store, load });
  const ttl = makeTimeToLive(desk.node);
  const remove = actionButton("Delete", drop, "danger to-write");
  const download = actionButton("Download", () => saveFile(key.split("/").at(-1) || "value", new Blob([stored.raw])));
  const saved = el("span", { class: "saved", role: "status" });
  const history = makeHistory(desk, restore);

  const form = el(
    "form",
    { onsubmit: (event) => (event.preventDefault(), store(stored)), oninput: onInput },
    title,
    facts,
    warning.element,
    notice.element,
    nameField,
    field.elements,
    // Above the field, it would push the text away while the user types.
    conflict.element,
    el("div", { class: "to-write" }, ttl.element),
    el("div", { class: "buttons" }, save, remove, download, saved),
  );
  const element = el("div", { class: "editor", hidden: true, onkeydown: onKey }, form, history.element);

  const isReader = () => !(key === null ? mayWriteSome() : mayWrite(key));
  const isEdited = () => field.isEdited() || (key === null && name.value !== folder);
  const focus = () => (key === null ? name : field).focus();
  const reveal = () => matchMedia(ONE_COLUMN).matches && element.scrollIntoView();

  /** Keeps the focus in the editor when the control that had it has disappeared. */
  function keepFocus() {
    if (document.activeElement === document.body || !document.activeElement.checkVisibility()) focus();
  }

  function onKey(event) {
    if (event.isComposing) return;
    if (event.key === "Escape") leave();
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey) && !save.disabled && !isReader()) {
      event.preventDefault();
      if (!event.repeat) form.requestSubmit();
    }
  }

  function onInput({ target }) {
    if (!visit.isBusy) setText(saved, "");
    // The conflict was about another name.
    if (target === name) conflict.hide();
    conflict.update();
  }

  function draw() {
    element.hidden = key === null && (!wantsNewKey || isReader());
    element.classList.toggle("read-only", isReader());
    field.setReader(isReader());
    ttl.show(conflict.newest(stored)?.lease ?? null);
    setText(title, key === null ? "New key" : visible(key));
    nameField.hidden = key !== null;
    remove.hidden = download.hidden = facts.hidden = stored === null;
    if (stored === null) return history.show(isMissing ? { key, isMissing } : null);

    const { kind, size, revision, version, createRevision } = stored;
    history.show({ key, revision, version });
    const times = version === 1 ? "written once" : `written ${number(version)} times since revision ${createRevision}`;
    const rights = isReader() ? ". You may only read this key" : "";
    setText(facts, `Revision ${revision}, ${times}, ${bytes(size)}${kind === "json" ? "" : `, ${kind}`}${rights}`);
  }

  /** Makes a version the base of the text. Unless `keepsText`, it also replaces the text. */
  function take(version, { keepsText = false, problem = "" } = {}) {
    stored = version;
    isMissing = key !== null && version === null && !problem;
    if (keepsText) field.rebase(version);
    else field.fill(version);
    conflict.hide();
    notice.show(isMissing ? "This key does not exist. Save a value to create it." : problem);
    draw();
  }

  /** Shows the version that a read has found, without losing an edit. `headline` explains a certain conflict. */
  async function meet(theirs, headline = "") {
    const [own, base] = [visit, stored];
    if (!own.isBusy && theirs?.raw !== field.value().raw) setText(saved, "");
    if (theirs && key !== null && !headline) {
      if (!field.isEdited()) return take(theirs);
      // The user has typed on during a save.
      if (theirs.revision === own.written) return take(theirs, { keepsText: true });
      // The response to a save was lost, or a colleague has had the same idea.
      if (theirs.raw === field.value().raw) {
        setText(saved, "The key has this value now.");
        return take(theirs, { keepsText: true });
      }
    }
    const text = headline || (await describeChange(desk, key ?? name.value, theirs));
    if (own !== visit || base !== stored) return;
    conflict.show(text, theirs);
    draw();
  }

  async function readKey(parameters, options) {
    const path = keyPath(key ?? name.value);
    return withStored(desk, await read(desk.node(), path, { consistency: desk.consistency(), ...parameters }, options));
  }

  /** Runs a read or a write of the user. No second one starts meanwhile, and no refresh. */
  async function whileBusy(task) {
    const own = visit;
    if (own.isBusy) return;
    const setBusy = (isBusy) => {
      own.isBusy = isBusy;
      if (own !== visit) return;
      name.readOnly = isBusy;
      setAttribute(save, "aria-disabled", isBusy && "true");
    };
    setBusy(true);
    await task(own).finally(() => setBusy(false));
  }

  function show(wanted) {
    if (wanted !== null && wanted === key) return;
    key = wanted;
    visit = makeVisit();
    wantsNewKey &&= key === null;
    name.value = folder;
    field.release();
    ttl.reset();
    setText(saved, "");
    // Until the reply is there, the form and the history show another key.
    element.inert = key !== null;
    return whileBusy(async (own) => {
      const reply = key === null ? null : await withStored(desk, await desk.request("GET", key));
      if (own !== visit) return;
      element.inert = false;
      warning.show(reply?.warning);
      const problem = reply && !hasResult(reply) ? `Cannot read the key: ${why(reply)}` : "";
      take(reply?.stored ?? null, { problem });
    });
  }

  /** Resolves to false if it should be called again although the store has not changed. */
  async function refresh() {
    if (key === null || !fitsInPath(key)) return true;
    if (visit.isBusy) return false;
    const [own, { written }, known] = [visit, visit, conflict.newest(stored)];
    const headers = known ? { "If-None-Match": `"${known.revision}"`, ...known.cluster } : {};
    let reply = await readKey({}, { headers, quiet: true });
    const isReplaced = reply.status === 410;
    if (isReplaced) reply = await readKey({}, { quiet: true });
    // The response may be older than what the user has done meanwhile.
    if (own !== visit || own.isBusy || own.written !== written || known !== conflict.newest(stored)) return false;
    if (!hasResult(reply)) return !mayPass(reply);

    warning.show(reply.warning);
    if (isReplaced) await meet(reply.stored, "The cluster was replaced.");
    else if (reply.status === 404 && known) await meet(null);
    else if (reply.status === 404 && !stored && !isMissing && !field.isEdited()) take(null);
    // A member that is behind shows an older value.
    else if (reply.stored?.revision > (known?.revision ?? 0)) {
      await meet(reply.stored);
      element.classList.remove("fresh");
      requestAnimationFrame(() => element.classList.add("fresh"));
    }
    return true;
  }

  /** The options of a write that holds only while the key has this version, which is null for a missing key. */
  function guardedBy(version, headers = {}) {
    if (!desk.isGuarded()) return { headers, send: ask };
    const condition = version ? { "If-Match": `"${version.revision}"`, ...version.cluster } : { "If-None-Match": "*" };
    return { headers: { ...headers, ...condition }, send: visit.send };
  }

  /** Saves the text over the version `base`. */
  function store(base) {
    if (key === null && ["", folder].includes(name.value)) {
      notice.show("Enter a name for the key.");
      return name.focus();
    }
    const mistake = field.findMistake();
    if (mistake) return notice.show(`The key was not saved: ${mistake}`);
    return whileBusy((own) => write(own, field.value(), base));
  }

  /** The key had this value and this lease at `revision`. */
  async function restore({ value, lease }, revision) {
    // Behind the dialog, a refresh goes on, and the browser's Back can open another key.
    const [own, base] = [visit, conflict.newest(stored)];
    if (field.isEdited() && !(await confirmDiscard())) return;
    if (own !== visit) return;
    await whileBusy(async () => {
      const discarded = field.content();
      const exact = await withBytes(desk, key, value, { revision });
      if (own === visit && exact.ok && !lease) await ttl.chooseRemoval();
      if (own !== visit) return;
      if (!exact.ok) return notice.show(`The version was not restored: ${why(exact)}`);
      if (field.content().text !== discarded.text) return write(own, exact.value, base, discarded);
      // If the write is refused, the conflict and the next save are about this version.
      field.fill(exact.value, { isEdit: true });
      conflict.update();
      await write(own, exact.value, base);
    });
  }

  /** After a success, the field's `content` is no edit any more. */
  async function write(own, { kind, raw: body }, base, content = field.content()) {
    const target = key ?? name.value;
    notice.show("");
    setText(saved, "Saving…");
    // The member checks JSON, but it would drop the white space around it.
    const isJson = kind === "json" && body === body.trim();
    const type = { "Content-Type": isJson ? "application/json" : "application/octet-stream" };
    const query = ttl.query();
    const reply = await desk.request("PUT", target, { query, body, ...guardedBy(base, type) });
    if (reply.ok) changed();
    // The user has opened another key meanwhile.
    if (own !== visit) return reply.ok || tell(failure(reply, visible(target), "saved"), false);
    if (!reply.ok) return showRefusal(own, reply, base);

    if (key === null) adopt(target);
    // With ack=leader, the revision of the write is not known yet.
    own.written = reply.json.revision ?? null;
    field.release(content);
    ttl.reset();
    conflict.hide();
    // The next save must build on this one, even if the read below fails.
    const lease = query?.ttl === "keep" ? base?.lease : null;
    const version = { lease, ...reply.json, kind, raw: body, size: sizeOf(body), cluster: sameCluster(reply) };
    if (own.written) take(version, { keepsText: field.isEdited() });
    else if (field.isEdited()) field.rebase(version);
    else field.fill(version);

    // The member may be behind: it answers when it has this write.
    const current = await readKey({ min_revision: own.written ?? 0 });
    if (own !== visit) return;
    if (hasResult(current)) await meet(current.stored);
    else if (!own.written) notice.show(`Cannot read the key again: ${why(current)}`);
    if (own !== visit) return;
    draw();
    const isOvertaken = own.written && hasResult(current) && current.stored?.revision !== own.written;
    const done = base?.lease && !query?.ttl ? "Saved, without a time to live." : "Saved.";
    const outcome = isOvertaken ? "Saved, but the key has changed again since." : done;
    setText(saved, field.isEdited() ? "Saved, without what you have typed since." : outcome);
    keepFocus();
  }

  async function showRefusal(own, reply, base) {
    const isConflict = reply.status === 412;
    const current = isConflict && (await readKey({ min_revision: reply.json?.currentRevision ?? 0 }));
    if (own === visit && isConflict && hasResult(current)) await meet(current.stored);
    if (own !== visit) return;
    setText(saved, "");
    // After a lost response, the conflict may be with the user's own earlier save.
    const reason = key === null && base === null ? "exists already" : "was written meanwhile";
    const conflicted = `This save has changed nothing, because the key ${reason}.`;
    notice.show(isConflict ? conflicted : failure(reply, "The key", "saved"));
    (isConflict ? conflict : notice).element.scrollIntoView({ block: "nearest" });
  }

  async function load() {
    const own = visit;
    if (field.isEdited() && !(await confirmDiscard())) return;
    if (own !== visit) return;
    const theirs = conflict.newest(stored);
    // In the form of a new key, this opens the key that has its name.
    if (key === null && theirs) adopt(theirs.key);
    take(theirs);
    keepFocus();
  }

  /** Turns the form of a new key into that of a key which exists. */
  function adopt(created) {
    key = created;
    wantsNewKey = false;
    open(key);
  }

  async function drop() {
    // A refresh goes on behind the dialog, so the condition must be fixed now.
    const [own, target, shown] = [visit, key, conflict.newest(stored) ?? stored];
    const options = guardedBy(shown);
    const reply = await askFirst({
      title: `Delete ${visible(target)}?`,
      text: `This deletes the value of revision ${shown.revision}. The history stays readable until it is compacted.`,
      button: "Delete",
      danger: true,
      submit: async () => {
        const done = await desk.request("DELETE", target, options);
        if (done.ok) return done;
        if (done.status !== 412) throw new Error(failure(done, "The key", "deleted"));
        const revision = done.json?.currentRevision;
        throw new Error(`Nothing was deleted. ${await describeChange(desk, target, revision ? { revision } : null)}`);
      },
    });
    if (!reply) return;
    changed();
    if (own !== visit) return;
    own.written = reply.json.revision;
    setText(saved, "");
    leave();
    if (field.isEdited()) await meet(null);
    else take(null);
    reveal();
  }

  function confirmDiscard() {
    return askFirst({
      title: "Discard your changes?",
      text: `${key === null ? "The new key" : visible(key)} is not saved.`,
      button: "Discard",
      danger: true,
    });
  }

  // A member can be faster than the two clicks of a double click.
  save.addEventListener("click", (event) => event.detail > 1 && event.preventDefault());
  addEventListener("bellwether-rights", draw);
  // Another user must not see the edit, and so has nothing to stay for.
  addEventListener("beforeunload", (event) => isEdited() && !isHandedOver() && event.preventDefault());

  return {
    element,
    show,
    refresh,
    mayBeOld: warning.isShown,
    focus,
    reveal,
    isEdited,
    /** Whether opening this key would discard an edit. */
    wouldLose: (other) => other !== key && isEdited(),
    confirmDiscard,
    startNewKey() {
      wantsNewKey = true;
      show(null);
    },
    setFolder(opened) {
      if (opened === folder) return;
      // A name or a value that the user has typed stays.
      if (name.value === folder) {
        name.value = opened;
        wantsNewKey &&= field.isEdited();
        if (key === null) draw();
      }
      folder = opened;
    },
    revealHistory() {
      history.element.open = true;
      element.scrollIntoView();
    },
  };
}

/** `written` is the revision of the user's last write, and `send` makes the writes. */
function makeVisit() {
  return { isBusy: false, written: null, send: makeAttempts() };
}
