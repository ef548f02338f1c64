"""Checks that the generated pages of the manual match the code. With `TEST_BLESS=1`, rewrites them instead.

Usage: python3 -B tools/reference/generate.py PROGRAM OPENAPI_FILE

The file is `/openapi.json` of a node with the lab turned on. `tests/it/repository/docs.rs` supplies both, and `just bless` runs it.
It fails if a listed field has no description, or if a command or a route for applications has no example.
"""

import difflib
import json
import os
import subprocess
import sys
from functools import partial
from pathlib import Path

import command_pages
import python_page
import route_page

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
NOTICE = "<!-- Written by tools/reference/generate.py. Change the code, and run `just bless`. -->"


def run(program: str, *words: str) -> str:
    """The help depends on the program's name, its variables and its terminal, so none of them is inherited."""
    command = ["bellwether", *words]
    return subprocess.check_output(
        command, executable=program, env={}, input="", stderr=subprocess.STDOUT, encoding="utf-8"
    )


def generate(program: str, openapi: Path) -> dict[Path, str]:
    commands = command_pages.pages(partial(run, program))
    pages = {f"commands/{name}.md": blocks for name, blocks in commands.items()}
    pages["reference/routes.md"] = route_page.page(run(program, "docs", "routes"), json.loads(openapi.read_bytes()))
    pages["reference/python.md"] = python_page.page(ROOT / "clients/python/src/bellwether")
    return {
        DOCS / name: "\n\n".join([title, NOTICE, *filter(None, blocks)]) + "\n"
        for name, (title, *blocks) in pages.items()
    }


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    pages = generate(sys.argv[1], Path(sys.argv[2]))

    differences: list[str] = []
    for path in sorted({*pages, *DOCS.glob("commands/*.md")}):
        if os.environ.get("TEST_BLESS") != "1":
            old = path.read_text("utf-8").splitlines() if path.exists() else []
            new = pages.get(path, "").splitlines()
            differences += difflib.unified_diff(old, new, str(path.relative_to(ROOT)), "the code", n=0, lineterm="")
        elif path in pages:
            path.parent.mkdir(exist_ok=True)
            path.write_text(pages[path], "utf-8")
        else:
            path.unlink()
    if differences:
        sys.exit("\n".join([*differences, "The reference is out of date: run `just bless`, and read the diff."]))


if __name__ == "__main__":
    main()
