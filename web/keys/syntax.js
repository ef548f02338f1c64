// Finds the first syntax error in JSON. JSON.parse() cannot, because browsers name a position for only some errors.

const SPACE = /[ \t\n\r]*/y;
const SCALAR = /true|false|null|-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?/y;
/** An escape, or a run of anything but quotes, backslashes and control characters. */
const STRING_PART = /[ !#-[\]-\uffff]+|\\["\\/bfnrt]|\\u[\da-fA-F]{4}/y;

/** Returns {offset, line, column, problem}, or null for valid JSON. Lines and columns count from 1. */
export function findSyntaxError(text) {
  const scanner = new Scanner(text);
  const problem = scanner.document();
  if (!problem) return null;
  const lines = text.slice(0, scanner.offset).split("\n");
  return { offset: scanner.offset, line: lines.length, column: [...lines.at(-1)].length + 1, problem };
}

/** Each rule of the grammar returns null, or else a problem, and then leaves `offset` at its place. */
class Scanner {
  offset = 0;

  constructor(text) {
    this.text = text;
  }

  document() {
    // A stack of the awaited brackets instead of recursion, because values can be nested to any depth.
    const closers = [];
    for (;;) {
      const badName = closers.at(-1) === "}" && this.name();
      if (badName) return badName;

      const closer = (this.take("{") && "}") || (this.take("[") && "]");
      if (closer && !this.take(closer)) {
        closers.push(closer);
        continue;
      }
      const badValue = !closer && this.scalar();
      if (badValue) return badValue;

      while (closers.length > 0 && this.take(closers.at(-1))) closers.pop();
      if (closers.length === 0) break;
      const badComma = this.comma(closers.at(-1));
      if (badComma) return badComma;
    }
    this.match(SPACE);
    return this.offset === this.text.length ? null : "unexpected text after the value";
  }

  name() {
    if (!this.take('"')) return "expected a name in double quotes";
    return this.restOfString() ?? (this.take(":") ? null : "expected a colon");
  }

  scalar() {
    if (this.take('"')) return this.restOfString();
    return this.match(SCALAR) ? null : "expected a value";
  }

  restOfString() {
    while (this.match(STRING_PART));
    if (this.match(/"/y)) return null;
    return this.text[this.offset] === "\\" ? "invalid escape" : "expected a closing quote";
  }

  comma(closer) {
    if (!this.take(",")) return `expected a comma or ${closer}`;
    const comma = this.offset - 1;
    if (!this.take(closer)) return null;
    this.offset = comma;
    return "trailing comma";
  }

  /** Skips white space, and then the character if it is next. */
  take(character) {
    this.match(SPACE);
    const isNext = this.text[this.offset] === character;
    if (isNext) this.offset++;
    return isNext;
  }

  match(pattern) {
    pattern.lastIndex = this.offset;
    const isNext = pattern.test(this.text);
    if (isNext) this.offset = pattern.lastIndex;
    return isNext;
  }
}
