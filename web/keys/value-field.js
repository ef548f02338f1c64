// The field with the value of the open key. It knows whether the user has edited it, and helps to make it valid JSON.

import { bytes, el } from "../shared/dom.js";
import { fromText, toText } from "./layout.js";
import { findSyntaxError } from "./syntax.js";
import { isJson } from "./text.js";

/** Longer values are cut until the user asks for all: browsers are slow with long lines. */
const CUT_AT = 20_000;
const QUOTE = "Not JSON: convert it to a JSON string";

/** `onLimit(isPartial)` is told whether the field lacks a part of the value, which then must not be saved. */
export function makeValueField(onLimit) {
  /** The value on which the text is based, or null. */
  let stored = null;
  /** The content that holds nothing to lose. */
  let clean = { text: "", isPlain: false };
  /** Whether `stored` is an earlier version that is not saved again yet. */
  let isProposed = false;
  let isReader = false;

  const field = el("textarea", { rows: 10, spellcheck: "false", "aria-label": "Value", oninput: offerQuotes });
  const cut = el("p", { class: "notice", hidden: true });
  const plain = el("input", { type: "checkbox", onchange: offerQuotes });
  const plainField = el("label", { class: "check to-write" }, plain, "Plain text, not JSON");
  const quotes = el("button", { type: "button", hidden: true, onclick: quote }, QUOTE);
  const showAll = el("button", { type: "button", onclick: () => (fill(stored, true), field.focus()) }, "Show all");

  const content = () => ({ text: field.value, isPlain: plain.checked });
  const isTyped = () => field.value !== clean.text || (stored !== null && plain.checked !== clean.isPlain);

  function fill(value, isWhole = false) {
    const text = value ? toText(value) : "";
    // A user who has asked for all of a value still sees all of it after saving it.
    const isCut = !isWhole && text.length > CUT_AT && text !== field.value;
    stored = value;
    field.value = isCut ? text.slice(0, CUT_AT) : text;
    plain.checked = value?.kind === "text";
    clean = content();

    const isPartial = isCut || value?.kind === "binary";
    cut.hidden = !isPartial;
    plainField.hidden = isPartial;
    field.readOnly = isPartial || isReader;
    if (isCut) cut.replaceChildren(`Showing the first ${bytes(CUT_AT)} of ${bytes(value.size)}. `, showAll);
    else cut.replaceChildren("This value is not text. Download it to view it.");
    offerQuotes();
    onLimit(isPartial);
  }

  /** Quotes would turn a typo in an object, a list or a number into a string that its readers cannot use. */
  function mayBeString() {
    const wasOtherType = stored?.kind === "json" && typeof stored.value !== "string";
    return !wasOtherType && field.value.trim() !== "" && !/^[ \t]*[{["]/m.test(field.value);
  }

  function offerQuotes() {
    quotes.hidden =
      plain.checked || field.readOnly || field.value.length > CUT_AT || !mayBeString() || isJson(field.value);
  }

  function quote() {
    field.value = JSON.stringify(field.value);
    field.dispatchEvent(new Event("input", { bubbles: true }));
    field.focus();
  }

  return {
    elements: [field, cut, plainField, quotes],
    content,
    isEdited: () => isProposed || isTyped(),
    /** What a save would store, for compare(). The field may have only a part of it. */
    compared: () => (cut.hidden ? { shown: field.value } : { kind: stored.kind, shown: toText(stored) }),
    /** Replaces the text, whether or not it is edited. With `isEdit`, the new text counts as unsaved. */
    fill(value, { isEdit = false } = {}) {
      isProposed = isEdit;
      fill(value);
    },
    /** Declares a content() to be saved or given up. Whatever the user has typed since then is still an edit. */
    release(given = content()) {
      isProposed = false;
      clean = given;
    },
    /** Keeps the text, as an edit of another value. */
    rebase(value) {
      isProposed = false;
      // A part of a value is no edit of it.
      if (!cut.hidden) return fill(value);
      stored = value;
      clean = { text: toText(value), isPlain: value.kind === "text" };
    },
    /** The value to store, as {kind, raw}. */
    value() {
      const kind = plain.checked ? "text" : "json";
      return stored && !isTyped() ? stored : { kind, raw: fromText(field.value, kind, stored) };
    },
    /** Returns a message about the first mistake, and moves the cursor there. Null if the text can be stored. */
    findMistake() {
      const error = !plain.checked && !field.readOnly && findSyntaxError(field.value);
      if (!error) return null;
      // A field scrolls to its cursor only when it gains the focus.
      field.blur();
      field.setSelectionRange(error.offset, error.offset);
      field.focus();
      const advice = mayBeString() ? " Choose Plain text, or add quotes." : "";
      return `this is not JSON. Line ${error.line}, column ${error.column}: ${error.problem}.${advice}`;
    },
    setReader(mayOnlyRead) {
      isReader = mayOnlyRead;
      field.readOnly = !cut.hidden || isReader;
    },
    focus: () => field.focus(),
  };
}
