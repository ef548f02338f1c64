"""Prints what a program may rely on in a Rust library, one sorted line for each fact.

Usage: api.py DIRECTORY, in which rustdoc has put the pages of one crate.

A version is compatible if it has all lines of the last one. cargo-semver-checks cannot tell that: it follows no
re-exports from other crates, and compares no types. This compares them by their last names, and sees only items that
have a page.
"""

import html
import re
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

DECLARATION = re.compile(r'<pre class="rust item-decl">(.*?)</pre>', re.DOTALL)
FIELD = re.compile(r'id="(?:structfield|variant\.(\w+)\.field)\.\w+".*?<code>(.*?)</code>', re.DOTALL)
MEMBER = re.compile(r'id="(method|tymethod|variant|associated\w+)\.\w+".*?"code-header">(.*?)</h\d>', re.DOTALL)
TRAIT = re.compile(r'"code-header">(impl.*?)</h3>', re.DOTALL)
IMPLEMENTATIONS = re.compile(r'id="(?:(?:trait|synthetic|blanket)-implementations|implementors|deref-methods)')


def text_of(markup: str) -> str:
    """The code in one line, however rustdoc has wrapped it."""
    text = " ".join(html.unescape(re.sub(r"<[^>]*>", "", markup)).split())
    return text.replace("( ", "(").replace(", )", ")").replace(" ⓘ", "")


def signature(markup: str) -> str:
    """A caller depends neither on the names of parameters nor on the value of a constant."""
    text = text_of(markup)
    if re.search(r"\bfn \w", text):
        return re.sub(r"(?<=[( ])[a-z_][a-z_0-9]*: ", "", text).replace("const fn", "fn")
    return text if " type " in text else text.split(" = ")[0]


def facts(kind: str, page: str) -> Iterator[str]:
    implementations = map(text_of, TRAIT.findall(page.split('id="blanket-implementations')[0]))
    if kind in ("struct", "enum"):
        # Nobody relies on these, and they follow from private fields.
        yield from (text for text in implementations if not re.search("!|Freeze|Unwind|UnsafeUnpin|Structural", text))

    page = IMPLEMENTATIONS.split(page)[0]
    declaration = "".join(DECLARATION.findall(page)[:1])
    head = re.sub(r"#\[.*?]", "", text_of(declaration).split("{")[0]).strip()
    fields = [f"{variant}.{text_of(field)}" for variant, field in FIELD.findall(page)]
    members = [(role, signature(header)) for role, header in MEMBER.findall(page)]

    yield "exists"
    yield from fields
    yield from (text for _, text in members)
    variants = Counter(variant for variant, _ in FIELD.findall(page) if variant)
    yield from (f"{variant} has {count} fields" for variant, count in variants.items())
    if kind not in ("struct", "enum", "trait"):
        yield signature(declaration)
        return

    yield head.removesuffix("(/* private fields */);")
    if not re.search("^[^{]*non_exhaustive|private fields|variants omitted", declaration):
        # A literal, a match or an implementation names all of them, so one more breaks it.
        required = [text for role, text in members if role in ("variant", "tymethod", "associatedtype")]
        yield f"is an exhaustive {kind} with {len(fields) + len(required)} members"


def main(directory: Path) -> None:
    lines: set[str] = set()
    for file in directory.rglob("*.*.html"):
        page = file.read_text(encoding="utf-8")
        # That is a redirect from the private module in which an item is defined.
        if 'http-equiv="refresh"' not in page:
            kind, name = file.stem.split(".")
            path = "::".join([*file.parent.relative_to(directory.parent).parts, name])
            lines.update(f"{path} {fact}" for fact in facts(kind, page))

    for expected in (" pub fn ", ": u64", " is an exhaustive struct "):
        if not any(expected in line for line in lines):
            sys.exit(f"no item in {directory} has {expected!r}: rustdoc has changed its pages")
    print("\n".join(sorted(lines)))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
