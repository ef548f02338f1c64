// Makes and updates elements.
// Text becomes text nodes and attributes, never markup: every client that may write can choose keys, values
// and names.

const SVG = "http://www.w3.org/2000/svg";

/** An HTML element. A property that begins with "on" is a listener. */
export function el(name, properties = {}, ...children) {
  return fill(document.createElement(name), properties, children);
}

/** The same for SVG. */
export function svg(name, properties = {}, ...children) {
  return fill(document.createElementNS(SVG, name), properties, children);
}

function fill(node, properties, children) {
  const { value, ...others } = properties;
  for (const [name, setting] of Object.entries(others)) {
    if (name.startsWith("on")) node.addEventListener(name.slice(2), setting);
    else setAttribute(node, name, setting);
  }
  node.append(...children.flat().filter((child) => child !== null && child !== undefined && child !== false));
  // A select takes a value only once it has its options.
  if (value !== undefined) node.value = value;
  return node;
}

/** A table that scrolls sideways in its box, also with the keyboard. */
export function scrollTable(label, name, head, body) {
  const table = el("table", { class: name }, el("thead", {}, head), body);
  return el("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": label }, table);
}

/** Touches the document only when something changes: this runs several times a second. */
export function setText(node, text) {
  const wanted = String(text);
  if (node.textContent !== wanted) node.textContent = wanted;
}

export function setAttribute(node, name, value) {
  if (value === null || value === undefined || value === false) node.removeAttribute(name);
  else if (node.getAttribute(name) !== String(value)) node.setAttribute(name, value === true ? "" : value);
}

/**
 * Makes `parent` show one child for each item, in order. Children that stay are kept, so focus,
 * selection and animations survive an update.
 */
export function reconcile(parent, items, keyOf, make, update = () => {}) {
  const known = new Map([...parent.children].map((child) => [child.reconcileKey, child]));
  const unused = new Set(parent.children);
  let place = parent.firstElementChild;
  let index = 0;
  for (const item of items) {
    const key = String(keyOf(item, index++));
    let child = known.get(key);
    known.delete(key);
    unused.delete(child);
    if (!child) {
      child = make(item);
      child.reconcileKey = key;
    }
    if (child === place) place = place.nextElementSibling;
    else parent.insertBefore(child, place);
    update(child, item);
  }
  for (const child of unused) child.remove();
}

/** Text in one line, with control characters, including those that reverse its direction, escaped as in JSON. */
export function visible(text) {
  return text.replace(/[\p{Cc}\p{Bidi_Control}]/gu, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** 1234567 as 1,234,567. */
export function number(value) {
  return value === null || value === undefined ? "–" : value.toLocaleString("en");
}

/** "1 key", "1,200 keys". */
export function plural(count, word) {
  return `${number(count)} ${word}${count === 1 ? "" : "s"}`;
}

/** Milliseconds with as many digits as are worth reading. */
export function millis(value) {
  if (value === null || value === undefined) return "–";
  if (value >= 10_000) return `${Math.round(value / 1000)} s`;
  return value >= 10 ? `${Math.round(value)} ms` : `${Number(value.toFixed(1))} ms`;
}

/** In the units of the commands. */
export function bytes(count) {
  if (count === null || count === undefined) return "–";
  const power = Math.max(0, Math.min(4, Math.floor(Math.log10(count / 0.9995) / 3)));
  const amount = count / 1000 ** power;
  return `${amount.toFixed(power > 0 && amount < 9.95 ? 1 : 0)} ${["B", "KB", "MB", "GB", "TB"][power]}`;
}

/** Seconds in the largest unit of which they make at least two. */
export function duration(seconds) {
  if (seconds === null || seconds === undefined) return "–";
  const [unit, size] = Object.entries({ d: 86_400, h: 3600, min: 60 }).find(([, one]) => seconds >= 2 * one) ?? [
    "s",
    1,
  ];
  return `${Math.floor(seconds / size)} ${unit}`;
}

export function clock(ms) {
  return new Date(ms).toLocaleTimeString("en-GB");
}

/** The time of day, after its date unless that is today. */
export function moment(ms) {
  const day = new Date(ms).toLocaleDateString("en-GB", { day: "numeric", month: "short" });
  return new Date(ms).toDateString() === new Date().toDateString() ? clock(ms) : `${day} ${clock(ms)}`;
}

/** The local time with its offset, as in 2026-01-31 14:30:05+01:00. It means the same to a colleague elsewhere. */
export function timestamp(time) {
  const minutes = -new Date(time).getTimezoneOffset();
  const local = new Date(Date.parse(time) + minutes * 60_000).toISOString();
  const offset = new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
  return `${local.slice(0, 10)} ${local.slice(11, 19)}${minutes < 0 ? "-" : "+"}${offset}`;
}

export function saveFile(name, blob) {
  const url = URL.createObjectURL(blob);
  el("a", { href: url, download: name }).click();
  // The browser has begun to read it by then.
  setTimeout(() => URL.revokeObjectURL(url), 10_000);
}
