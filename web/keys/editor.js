// The open key: its value, a field to change it, and its history.
// The editor follows the key while it is open, but never overwrites the text that the user is typing.

import { askFirst, tell } from "../shared/dialog.js";
import { bytes, el, number, saveFile, setText, visible } from "../shared/dom.js";
import { makeHistory } from "./history.js";
import { sameCluster, why } from "../shared/http.js";
import { hasResult, makeWarning, read } from "../shared/read.js";
import { fitsInPath, keyPath } from "./requests.js";
import { mayWrite, mayWriteSome } from "../shared/rights.js";
import { findSyntaxError } from "./syntax.js";
import { isJson, valueOf } from "./text.js";
import { makeTimeToLive } from "./ttl.js";

/** Longer values are cut until the user asks for all: browsers are slow with long lines. */
const CUT_AT = 20_000;
/** The width at which keys.css puts the editor below the list. */
const ONE_COLUMN = "(max-width: 900px)";

/** `open(key)` shows another key. `changed()` is called after each write. `leave()` focuses the list. */
export function makeEditor(desk, { open, changed, leave }) {
  /** The key, its value and its entity tag. They are null for a key that does not exist yet. */
  let key = null;
  let stored = null;
  let etag = null;
  /** The headers that name the cluster to which the tag belongs. */
  let cluster = {};
  /** The text that the page has put into the field. */
  let filled = "";
  /** The desk's state at the last request. */
  let looked = "";
  /** Whether the last read found no such key, which may still have a history. */
  let isMissing = false;
  /** The open folder, with which the name of a new key begins. */
  let folder = "";
  /** Whether the user has asked for the form of a new key. Otherwise a folder opens on its recent changes. */
  let wantsNewKey = false;

  const title = el("h2");
  const facts = el("p", { class: "quiet" });
  const warning = makeWarning();
  const notice = el("p", { class: "notice", role: "status", hidden: true });
  const name = el("input", { type: "text", spellcheck: "false", autocomplete: "off", placeholder: "user/alice" });
  const nameField = el("label", { class: "field" }, "Key", name);
  const field = el("textarea", { rows: 10, spellcheck: "false", "aria-label": "Value", oninput: () => checkText() });
  const quotes = el(
    "button",
    { type: "button", hidden: true, onclick: () => quote() },
    "Not JSON: convert it to a JSON string",
  );
  const plain = el("input", { type: "checkbox", onchange: () => checkText() });
  const plainField = el("label", { class: "check to-write" }, plain, "Plain text, not JSON");
  const cut = el("p", { class: "notice", hidden: true });
  const saved = el("span", { class: "saved", role: "status" });
  const ttl = makeTimeToLive(desk.node);
  const save = el("button", { type: "submit", class: "primary to-write" }, "Save");
  const remove = el("button", { type: "button", class: "danger to-write", onclick: () => drop() }, "Delete");
  const download = el(
    "button",
    { type: "button", onclick: () => saveFile(key.split("/").at(-1) || "value", new Blob([stored.raw])) },
    "Download",
  );
  const history = makeHistory(desk, (version) => putBack(version));

  const form = el(
    "form",
    { onsubmit: (event) => (event.preventDefault(), store(field.value)), oninput: () => setText(saved, "") },
    title,
    facts,
    warning.element,
    notice,
    nameField,
    field,
    cut,
    plainField,
    quotes,
    el("div", { class: "to-write" }, ttl.element),
    el("div", { class: "buttons" }, save, remove, download, saved),
  );
  const element = el("div", { class: "editor", hidden: true, onkeydown: onKey }, form, history.element);

  function onKey(event) {
    if (event.isComposing) return;
    if (event.key === "Escape") leave();
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey) && !field.readOnly) {
      event.preventDefault();
      form.requestSubmit();
    }
  }

  const focus = () => (key === null ? name : field).focus();
  const reveal = () => matchMedia(ONE_COLUMN).matches && element.scrollIntoView();
  const revealHistory = () => {
    history.element.open = true;
    element.scrollIntoView();
  };
  /** Keeps the focus in the editor when the control that had it has disappeared. */
  const keepFocus = () => {
    if (document.activeElement === document.body || !document.activeElement.checkVisibility()) focus();
  };

  const tellNotice = (text, action) => {
    setText(saved, "");
    notice.hidden = !text;
    notice.replaceChildren(...[text, action].filter(Boolean));
  };

  const isReader = () => !(key === null ? mayWriteSome() : mayWrite(key));

  const draw = () => {
    const isNew = stored === null;
    element.hidden = key === null && (!wantsNewKey || isReader());
    element.classList.toggle("read-only", isReader());
    ttl.show(stored?.lease ?? null);
    setText(title, isNew && key === null ? "New key" : visible(key));
    nameField.hidden = key !== null;
    remove.hidden = download.hidden = facts.hidden = isNew;
    if (isNew) return history.show(key !== null && isMissing ? { key, isMissing } : null);
    const { kind, size, revision, version, createRevision } = stored;
    history.show({ key, revision, version });
    const times = version === 1 ? "written once" : `written ${number(version)} times since revision ${createRevision}`;
    const rights = isReader() ? ". You may only read this key" : "";
    setText(facts, `Revision ${revision}, ${times}, ${bytes(size)}${kind === "json" ? "" : `, ${kind}`}${rights}`);
  };

  const fill = (isWhole = false) => {
    const shown = stored?.shown ?? "";
    const isCut = !isWhole && shown.length > CUT_AT;
    field.value = isCut ? shown.slice(0, CUT_AT) : shown;
    // The field has turned all line ends into line feeds.
    filled = field.value;
    plain.checked = isText();
    // Half a value must not be stored by accident.
    save.disabled = isCut || stored?.kind === "binary";
    cut.hidden = !save.disabled;
    plainField.hidden = save.disabled;
    field.readOnly = save.disabled || isReader();
    cut.replaceChildren(
      isCut
        ? `Showing the first ${bytes(CUT_AT)} of ${bytes(stored.size)}. `
        : "This value is not text. Download it to view it.",
      isCut ? el("button", { type: "button", onclick: () => (fill(true), keepFocus()) }, "Show all") : "",
    );
    checkText();
  };

  const isText = () => stored?.kind === "text";
  const isEdited = () => field.value !== filled || (stored !== null && plain.checked !== isText());
  /** Quotes would turn a typo in an object, a list or a number into a string that its readers cannot use. */
  const mayBeString = () => {
    const wasOtherType = stored?.kind === "json" && typeof stored.value !== "string";
    return !wasOtherType && field.value.trim() !== "" && !/^[ \t]*[{["]/m.test(field.value);
  };
  const checkText = () => {
    quotes.hidden =
      plain.checked || field.readOnly || field.value.length > CUT_AT || !mayBeString() || isJson(field.value);
  };
  const showSyntaxError = ({ offset, line, column, problem }) => {
    const advice = mayBeString() ? " Choose Plain text, or add quotes." : "";
    tellNotice(`The key was not saved: this is not JSON. Line ${line}, column ${column}: ${problem}.${advice}`);
    // A field scrolls to its cursor only when it gains the focus.
    field.blur();
    field.setSelectionRange(offset, offset);
    field.focus();
  };
  const quote = () => {
    field.value = JSON.stringify(field.value);
    checkText();
    field.focus();
  };

  const take = (reply) => {
    stored = { ...reply.json, ...valueOf(reply) };
    etag = reply.headers.get("ETag") ?? `"${stored.revision}"`;
    cluster = sameCluster(reply);
  };

  /** `request` fetches the open key. */
  const load = async (request) => {
    const asked = key;
    looked = desk.state();
    const reply = await request();
    if (key !== asked) return;
    element.inert = false;
    [stored, etag] = [null, null];
    tellNotice("");
    isMissing = reply.status === 404;
    if (reply.ok) take(reply);
    else if (isMissing) tellNotice("This key does not exist. Save a value to create it.");
    else tellNotice(`Cannot read the key: ${why(reply)}`);
    warning.show(reply.warning);
    draw();
    fill();
  };
  const readAgain = () => load(() => desk.request("GET", key));
  // The member may be behind: it answers when it has this write. With ack=leader, the revision of the
  // write is not known yet.
  const readAfter = (written) => {
    const parameters = { consistency: desk.consistency(), min_revision: written.json.revision ?? 0 };
    return load(() => read(desk.node(), keyPath(key), parameters));
  };

  const show = async (wanted) => {
    if (wanted !== null && wanted === key && stored) return;
    key = wanted;
    wantsNewKey &&= key === null;
    ttl.reset();
    // Until the reply is there, the form and the history show another key.
    element.inert = key !== null;
    if (key !== null) return readAgain();
    name.value = folder;
    [stored, etag] = [null, null];
    tellNotice("");
    warning.show("");
    draw();
    fill();
  };

  const startNewKey = () => {
    wantsNewKey = true;
    show(null);
  };

  const setFolder = (opened) => {
    if (opened === folder) return;
    // A name or a value that the user has typed stays.
    if (name.value === folder) {
      name.value = opened;
      wantsNewKey &&= isEdited();
      if (key === null) draw();
    }
    folder = opened;
  };

  const write = async (raw, kind, condition) => {
    const isNew = key === null;
    const target = key ?? name.value;
    const type = kind === "json" ? "application/json" : "application/octet-stream";
    const headers = { "Content-Type": type, ...condition };
    const reply = await desk.request("PUT", target, { query: ttl.query(), headers, body: raw });
    if (key !== (isNew ? null : target)) {
      // The user has opened another key meanwhile.
      return reply.ok ? changed() : tell(failure(reply, target, "saved"), false);
    }
    if (reply.status === 412 && isNew) tellNotice("The key already exists. Nothing was saved.");
    else if (reply.status === 412) tellNotice("The key has changed. Nothing was saved.", reload());
    else if (!reply.ok) tellNotice(failure(reply, "The key", "saved"));
    if (!reply.ok) return;
    ttl.reset();
    changed();
    key = target;
    wantsNewKey = false;
    await readAfter(reply);
    if (key !== target) return;
    setText(saved, "Saved.");
    keepFocus();
    if (isNew) open(key);
  };

  const condition = () => {
    if (!desk.isGuarded()) return {};
    return stored ? { "If-Match": etag, ...cluster } : { "If-None-Match": "*" };
  };
  const store = (text) => {
    if (key === null && ["", folder].includes(name.value)) {
      tellNotice("Enter a name for the key.");
      return name.focus();
    }
    if (stored && !isEdited()) return putBack(stored);
    const error = !plain.checked && findSyntaxError(text);
    if (error) return showSyntaxError(error);
    const hasWindowsLines = isText() && stored.raw.includes("\r\n") && !/(?<!\r)\n/.test(stored.raw);
    return write(hasWindowsLines ? text.replaceAll("\n", "\r\n") : text, plain.checked ? "text" : "json", condition());
  };
  const putBack = ({ raw, kind }) => write(raw, kind, condition());
  const reload = () => el("button", { type: "button", onclick: () => readAgain().then(keepFocus) }, "Load the current value");

  const drop = async () => {
    const sure = await askFirst({
      title: `Delete ${visible(key)}?`,
      text: "The key is deleted on all members. Its history stays readable until it is compacted.",
      button: "Delete",
      danger: true,
    });
    if (!sure) return;
    const target = key;
    const reply = await desk.request("DELETE", target, { headers: condition() });
    if (reply.status === 412) tellNotice("The key has changed. It was not deleted.", reload());
    else if (!reply.ok) tellNotice(failure(reply, "The key", "deleted"));
    if (!reply.ok) return;
    changed();
    if (key !== target) return;
    leave();
    await readAfter(reply);
    reveal();
  };

  /** Looks again, unless the last read is known to be current. */
  const refresh = async () => {
    if (key === null || !fitsInPath(key) || (desk.state() === looked && !warning.isShown())) return;
    looked = desk.state();
    const asked = key;
    const headers = etag ? { "If-None-Match": etag, ...cluster } : {};
    const reply = await read(desk.node(), keyPath(key), { consistency: desk.consistency() }, { headers, quiet: true });
    if (key !== asked) return;
    if (hasResult(reply)) warning.show(reply.warning);
    if (reply.status === 410) return tellNotice("The cluster was replaced.", reload());
    if (reply.status === 404 && stored) return tellNotice("This key was deleted.", reload());
    // A member that is behind shows an older value.
    if (!reply.ok || reply.json.revision <= (stored?.revision ?? 0)) return;
    if (isEdited()) return tellNotice(`The key has a newer revision: ${reply.json.revision}.`, reload());
    take(reply);
    draw();
    fill();
    tellNotice("");
    element.classList.remove("fresh");
    requestAnimationFrame(() => element.classList.add("fresh"));
  };

  addEventListener("bellwether-rights", () => {
    draw();
    field.readOnly = save.disabled || isReader();
  });
  addEventListener("beforeunload", (event) => isEdited() && event.preventDefault());

  const confirmDiscard = () =>
    askFirst({
      title: "Discard your changes?",
      text: `${key === null ? "The new key" : visible(key)} is not saved.`,
      button: "Discard",
      danger: true,
    });
  return {
    element,
    show,
    startNewKey,
    setFolder,
    refresh,
    mayBeOld: warning.isShown,
    focus,
    reveal,
    revealHistory,
    isEdited,
    confirmDiscard,
  };
}

/** A write without a definite refusal may still take effect. */
function failure(reply, subject, done) {
  const { status, json } = reply;
  const isRefused = json?.outcome ? json.outcome === "not_applied" : status >= 400 && status < 500;
  return `${subject} ${isRefused ? "was not" : "may or may not have been"} ${done}: ${why(reply)}`;
}
