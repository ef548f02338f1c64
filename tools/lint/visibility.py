#!/usr/bin/env python3
"""Lists the public items that no other crate uses, and exits with 1 if there is one.

Usage: tools/lint/visibility.py [--count]

An item counts as used if another crate has its name, or if it is a type in the interface of a used item. rustc's
`unreachable_pub` covers the items that other crates cannot name. With --count, it prints the public items of each crate.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The client is for users, and etcd's messages are generated.
EXEMPT = {"crates/client", "crates/etcd-api"}
TYPES = {"struct", "enum", "trait", "type"}
ITEM = re.compile(
    r"^( *)pub (?:const (?=fn|async)|async )*(fn|struct|enum|trait|type|const|static|mod) (\w+)", re.MULTILINE
)
FIELD = re.compile(r"^ +pub \w+: [^;]*?,$", re.MULTILINE)
# What is public under another name: an export with `as`, and an associated type, also in openraft's macro.
RENAMED = re.compile(r"^pub use [\w:]*::(\w+) as \w+;$|^ +(?:type )?[A-Z]\w* = ([^;\n]*)[;,]$", re.MULTILINE)


@dataclass(frozen=True)
class Item:
    path: Path
    line: int
    kind: str
    name: str
    interface: frozenset[str]


def words(code: str) -> frozenset[str]:
    """The identifiers outside of comments."""
    return frozenset(re.findall(r"\w+", re.sub(r"^ *//.*", "", code, flags=re.MULTILINE)))


def items(path: Path) -> Iterator[Item]:
    """Relies on rustfmt's layout."""
    code = path.read_text(encoding="utf-8")
    for found in ITEM.finditer(code):
        indent, kind, name = found.groups()
        rest = code[found.start() :]
        head = re.split(r"[{;]\}?$| = (?=[^<>]*$)" if kind != "type" else ";$", rest, maxsplit=1, flags=re.MULTILINE)[0]
        body = rest.split(f"\n{indent}}}", 1)[0] if rest[len(head) :].startswith("{\n") else ""
        shown = body if kind in ("enum", "trait") else "".join(FIELD.findall(body)) if kind == "struct" else ""
        yield Item(path, code.count("\n", 0, found.start()) + 1, kind, name, words(head + shown) - {name})


def unused(public: list[Item], elsewhere: frozenset[str]) -> list[Item]:
    shown: set[str] = set()
    while True:
        used = [it for it in public if it.name in elsewhere or (it.kind in TYPES and it.name in shown)]
        if (more := {name for it in used for name in it.interface}) <= shown:
            break
        shown |= more

    # A module is the way to its used items.
    modules = {part.removesuffix(".rs") for it in used if it.kind in TYPES for part in it.path.parts}
    return [it for it in public if it not in used and not (it.kind == "mod" and it.name in modules)]


def crate_of(path: Path) -> str:
    """Tests, examples and benchmarks beside `src` are other crates."""
    parts = path.relative_to(ROOT).parts
    return "/".join(parts[:2]) if parts[0] == "crates" and parts[2] == "src" else "other"


def findings() -> Iterator[tuple[str, list[Item], list[Item]]]:
    """Each crate with its public items, and the unused ones among them."""
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.rs", ":!third_party"]
    names = subprocess.run(listing, cwd=ROOT, check=True, capture_output=True, text=True).stdout.splitlines()
    paths = [ROOT / name for name in names if (ROOT / name).exists()]
    crates = {crate: [path for path in paths if crate_of(path) == crate] for crate in map(crate_of, paths)}
    code = {crate: "\n".join(path.read_text(encoding="utf-8") for path in own) for crate, own in crates.items()}
    said = {crate: words(its) for crate, its in code.items()}

    for crate in sorted(crates.keys() - {"other"}):
        # Another crate can use an item without depending on its crate, through a type that a third one returns.
        elsewhere = frozenset().union(*(its for other, its in said.items() if other != crate))
        elsewhere |= words(" ".join(map("".join, RENAMED.findall(code[crate]))))
        public = [item for path in crates[crate] for item in items(path)]
        yield crate, public, [] if crate in EXEMPT else unused(public, elsewhere)


def main() -> int:
    code = 0
    for crate, public, needless in findings():
        if sys.argv[1:] == ["--count"]:
            print(crate, len(public))
            continue
        for item in needless:
            print(f"{item.path.relative_to(ROOT)}:{item.line}: no other crate uses `{item.name}`, so remove its `pub`")
            code = 1
    return code


if __name__ == "__main__":
    sys.exit(main())
