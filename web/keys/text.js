// Works on values as text: a member stores JSON exactly as it was sent, and numbers in it may have
// more digits than JavaScript's. So what is shown and sent back is never a parsed copy.

/** The members of a JSON object: the name of each, and its value as it is written there. */
export function* rawMembers(text) {
  let at = text.indexOf("{") + 1;
  for (;;) {
    at = skipSpace(text, at);
    if (text[at] !== '"') return;
    const end = endOfString(text, at);
    const from = skipSpace(text, text.indexOf(":", end) + 1);
    const to = endOfValue(text, from);
    yield [JSON.parse(text.slice(at, end)), text.slice(from, to).trimEnd()];
    at = skipSpace(text, to) + 1;
  }
}

export function rawMember(text, wanted) {
  for (const [name, value] of rawMembers(text)) if (name === wanted) return value;
  return undefined;
}

/** The elements of a list in a JSON object, each as it is written there. */
export function rawItems(text, name) {
  const list = rawMember(text, name);
  const items = [];
  let at = skipSpace(list, 1);
  while (at < list.length - 1) {
    const end = endOfValue(list, at);
    items.push(list.slice(at, end));
    at = skipSpace(list, end + 1);
  }
  return items;
}

function skipSpace(text, at) {
  while (/\s/.test(text[at] ?? "")) at++;
  return at;
}

function endOfString(text, start) {
  for (let at = start + 1; at < text.length; at++) {
    if (text[at] === "\\") at++;
    else if (text[at] === '"') return at + 1;
  }
  return text.length;
}

function endOfValue(text, start) {
  let depth = 0;
  for (let at = start; at < text.length; at++) {
    const c = text[at];
    if (c === '"') at = endOfString(text, at) - 1;
    else if (c === "{" || c === "[") depth++;
    else if (depth === 0 && (c === "," || c === "}" || c === "]")) return at;
    else if (c === "}" || c === "]") depth--;
  }
  return text.length;
}

export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Lists up to this long stay on one line. */
const SHORT_LIST = 60;

/** Where a short list without lists or objects in it ends; 0 for others. */
function endOfShortList(json, start) {
  for (let at = start + 1; at < Math.min(json.length, start + SHORT_LIST); at++) {
    const c = json[at];
    if (c === "]") return at + 1;
    if (c === "[" || c === "{") return 0;
    if (c === '"') at = endOfString(json, at) - 1;
  }
  return 0;
}

/** The same JSON with a line for each member. */
export function pretty(json) {
  let shown = "";
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(depth)}`;
  for (let at = 0; at < json.length; at++) {
    const c = json[at];
    const listEnd = c === "[" ? endOfShortList(json, at) : 0;
    if (listEnd > 0) {
      shown += json.slice(at, listEnd).replace(/\s*\n\s*/g, " ");
      at = listEnd - 1;
    } else if (c === '"') {
      const end = endOfString(json, at);
      shown += json.slice(at, end);
      at = end - 1;
    } else if (c === "{" || c === "[") {
      const next = skipSpace(json, at + 1);
      const isEmpty = json[next] === "}" || json[next] === "]";
      if (!isEmpty) depth++;
      shown += isEmpty ? c + json[next] : c + newLine();
      if (isEmpty) at = next;
    } else if (c === "}" || c === "]") {
      depth--;
      shown += newLine() + c;
    } else if (c === ",") shown += c + newLine();
    else if (c === ":") shown += ": ";
    else if (!/\s/.test(c)) shown += c;
  }
  return shown;
}

/** The same JSON in one line, with `gap` behind each comma and colon. */
export function inOneLine(json, gap) {
  return json.replace(/("[^"\\]*(?:\\.[^"\\]*)*")|([,:])|\s+/g, (_, text, mark) => text ?? (mark ? mark + gap : ""));
}

/**
 * The value in a reply about a key: {kind, raw, shown, size}. `raw` is the value as it is stored, except
 * for white space around JSON (stored.js), and `shown` is what people read.
 */
export function valueOf(reply) {
  const written = rawMember(reply.text, "value");
  const { value, encoding } = reply.json;
  if (encoding === "base64") {
    const raw = Uint8Array.from(atob(value), (c) => c.charCodeAt(0));
    return { kind: "binary", raw, shown: "", size: raw.length };
  }
  if (encoding === "text") return { kind: "text", raw: value, shown: value, size: sizeOf(value) };
  return { kind: "json", raw: written, shown: pretty(written), size: sizeOf(written) };
}

export function sizeOf(text) {
  return new Blob([text]).size;
}

/** Larger texts are compared as a whole: the table of all pairs of lines would not fit. */
const MAX_PAIRS = 1_000_000;

/** The lines of both texts, each with " ", "-" (only before) or "+" (only after). */
export function difference(before, after) {
  const [a, b] = [before.split("\n"), after.split("\n")];
  const marked = (sign) => (line) => [sign, line];
  let head = 0;
  while (head < a.length && head < b.length && a[head] === b[head]) head++;
  let tail = 0;
  while (tail < Math.min(a.length, b.length) - head && a.at(-1 - tail) === b.at(-1 - tail)) tail++;
  const [from, to] = [a.slice(head, a.length - tail), b.slice(head, b.length - tail)];
  const middle =
    from.length * to.length > MAX_PAIRS ? [...from.map(marked("-")), ...to.map(marked("+"))] : align(from, to);
  return [...a.slice(0, head).map(marked(" ")), ...middle, ...a.slice(a.length - tail).map(marked(" "))];
}

/** By the longest common subsequence of lines. */
function align(a, b) {
  const common = Array.from({ length: a.length + 1 }, () => new Uint32Array(b.length + 1));
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      common[i][j] = a[i] === b[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  const lines = [];
  let [i, j] = [0, 0];
  while (i < a.length || j < b.length) {
    if (i < a.length && j < b.length && a[i] === b[j]) {
      lines.push([" ", a[i++]]);
      j++;
    } else if (j === b.length || (i < a.length && common[i + 1][j] >= common[i][j + 1])) lines.push(["-", a[i++]]);
    else lines.push(["+", b[j++]]);
  }
  return lines;
}
