// Dialogs that ask before an action, and messages that report its result.

import { el, setAttribute, setText } from "./dom.js";
import { isLocked } from "./session.js";

/**
 * Opens a dialog and resolves to its fields' values, or to null if the user cancels.
 * A field is {name, label, type, value, options, hint, required, when}, and is shown only `when(values)`. `detail` is
 * an element below the text. Without a `button`, the dialog only informs.
 *
 * With `submit(values)`, the dialog stays open while that runs, and resolves to its result. If it throws, the dialog
 * shows the error and keeps its input, so that the user can correct it or try again.
 *
 * A response can arrive after the session has ended. Any dialog without `isLogin` then counts as cancelled.
 */
export async function askFirst({ title, text, detail, button, danger, isLogin, fields = [], submit = (it) => it }) {
  if (isLocked() && !isLogin) return null;
  let result = null;
  /** The submission that is on its way. */
  let pending = null;

  const inputs = fields.map(({ when = () => true, ...field }) => ({ ...makeField(field), when }));
  const values = () => Object.fromEntries(inputs.map(({ name, read }) => [name, read()]));
  const showFields = () => {
    for (const { element, when } of inputs) {
      element.hidden = !when(values());
      // An empty field stops the form, also while it is hidden.
      element.querySelector("input, select").disabled = element.hidden;
    }
  };

  const problem = el("p", { class: "warning", role: "alert", hidden: true });
  const cancel = el("button", { type: "button", onclick: () => dialog.close() }, button ? "Cancel" : "Close");
  const confirm = el("button", { type: "submit", class: danger ? "danger" : "primary" }, button);
  const attempt = async () => {
    problem.hidden = true;
    setAttribute(confirm, "aria-disabled", "true");
    // Nothing can cancel a request that was sent, or that may have taken effect.
    setText(cancel, "Close");
    try {
      result = await submit(values());
      dialog.close();
    } catch (error) {
      if (!dialog.open) return tell(error.message, false);
      setText(problem, error.message);
      problem.hidden = false;
      confirm.scrollIntoView({ block: "nearest" });
    } finally {
      setAttribute(confirm, "aria-disabled", null);
    }
  };
  const onsubmit = (event) => {
    event.preventDefault();
    pending ??= attempt().finally(() => (pending = null));
  };

  const paragraphs = [text].flat().filter(Boolean);
  const form = el(
    "form",
    { onsubmit, onchange: showFields },
    el("h2", {}, title),
    paragraphs.map((line) => el("p", {}, line)),
    detail,
    inputs.map(({ element }) => element),
    problem,
    el("div", { class: "buttons" }, cancel, button && confirm),
  );
  const dialog = el("dialog", { "aria-label": title }, form);
  // A link leads to another screen, which the dialog would cover.
  dialog.addEventListener("click", ({ target }) => target.closest("a") && dialog.close());
  showFields();
  document.body.append(dialog);
  dialog.showModal();

  await new Promise((resolve) => dialog.addEventListener("close", resolve));
  dialog.remove();
  await pending;
  return result;
}

function makeField({ name, label, type = "text", value = "", options, hint, required = true, ...rest }) {
  if (type === "checkbox") {
    const box = el("input", { type, name, checked: value === true });
    return { name, read: () => box.checked, element: el("label", { class: "check" }, box, label) };
  }
  const input = options
    ? el(
        "select",
        { name, value: value || options[0][0] },
        options.map(([choice, words]) => el("option", { value: choice }, words)),
      )
    : el("input", { type, name, value, required, autocomplete: "off", spellcheck: "false", ...rest });
  const element = el("label", { class: "field" }, label, input);
  const read = () => input.value;
  if (!hint) return { name, read, element };
  // In the label, it would be read out as part of the name.
  const id = `hint-${name}`;
  input.setAttribute("aria-describedby", id);
  return { name, read, element: el("div", { class: "field" }, element, el("small", { id }, hint)) };
}

/** Shows a message at the bottom of the page. An error stays until the user closes it. */
export function tell(text, isGood = true) {
  if (isLocked()) return;
  const close = el("button", { type: "button", "aria-label": "Dismiss", onclick: () => note.remove() }, "×");
  const note = el("div", { class: isGood ? "note" : "note bad" }, el("p", {}, text), close);
  const notes = document.getElementById("notes");
  // Messages cover buttons, so a success removes earlier errors.
  if (isGood) notes.querySelectorAll(".bad").forEach((old) => old.remove());
  notes.append(note);
  while (notes.children.length > 2) notes.firstElementChild.remove();
  if (isGood) setTimeout(() => note.remove(), 8000);
}

/** Runs a task whose error has no dialog to appear in. */
export async function reportErrors(task) {
  try {
    await task();
  } catch (error) {
    tell(error.message, false);
  }
}

// Previews and messages have keys and values, too.
addEventListener("bellwether-locked", () => {
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  document.getElementById("notes").replaceChildren();
});
