// Dialogs that ask before an action, and messages that report its result.

import { el } from "./dom.js";

/**
 * Opens a dialog and resolves to its fields' values, or to null if the user cancels.
 * A field is {name, label, type, value, options, hint, required}. `detail` is an element below the text.
 * Without a `button`, the dialog only informs.
 */
export function askFirst({ title, text, detail, button, danger = false, fields = [] }) {
  return new Promise((resolve) => {
    let answer = null;
    const inputs = fields.map(makeField);
    const form = el(
      "form",
      {
        onsubmit: (event) => {
          event.preventDefault();
          answer = Object.fromEntries(inputs.map(({ name, read }) => [name, read()]));
          dialog.close();
        },
      },
      el("h2", { id: "dialog-title" }, title),
      [text]
        .flat()
        .filter(Boolean)
        .map((line) => el("p", {}, line)),
      detail,
      inputs.map(({ element }) => element),
      el(
        "div",
        { class: "buttons" },
        el("button", { type: "button", onclick: () => dialog.close() }, button ? "Cancel" : "Close"),
        button && el("button", { type: "submit", class: danger ? "danger" : "primary" }, button),
      ),
    );
    const dialog = el("dialog", { "aria-labelledby": "dialog-title" }, form);
    // A link leads to another screen, which the dialog would cover.
    dialog.addEventListener("click", ({ target }) => target.closest("a") && dialog.close());
    dialog.addEventListener("close", () => {
      dialog.remove();
      resolve(answer);
    });
    document.body.append(dialog);
    dialog.showModal();
  });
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
  const close = el("button", { type: "button", "aria-label": "Dismiss", onclick: () => note.remove() }, "×");
  const note = el("div", { class: isGood ? "note" : "note bad" }, el("p", {}, text), close);
  const notes = document.getElementById("notes");
  // Messages cover buttons, so a success removes earlier errors.
  if (isGood) notes.querySelectorAll(".bad").forEach((old) => old.remove());
  notes.append(note);
  while (notes.children.length > 2) notes.firstElementChild.remove();
  if (isGood) setTimeout(() => note.remove(), 8000);
}
