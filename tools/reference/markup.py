"""The Markdown that the generated pages share. A page is a list of blocks, of which empty ones are left out."""

import re
from collections.abc import Sequence
from pathlib import Path

FLAG_OR_VARIABLE = re.compile(
    r"(?<![\w-])(--output (?:jsonl?|raw)|--[a-z][a-z0-9-]*(?: '')?|\$[A-Z_]+|[A-Z]+(?:_[A-Z]+)+\b)"
)


def prose(text: str) -> str:
    """Turns a paragraph that was written for a terminal into one line, with flags and variables as code."""
    parts = " ".join(text.split()).split("`")
    # Every second part is code already.
    parts[::2] = [FLAG_OR_VARIABLE.sub(r"`\1`", re.sub(r"[<*]", r"\\\g<0>", part)) for part in parts[::2]]
    return "`".join(parts)


def sentence(text: str) -> str:
    return text if not text or text.endswith((".", ":")) else f"{text}."


def code(language: str, text: str) -> str:
    return f"```{language}\n{text}\n```"


def table(heads: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Leaves out empty columns, and is empty without rows."""
    if not rows:
        return ""
    used = [column for column in range(len(heads)) if any(row[column] for row in rows)]
    head, *body = ("| " + " | ".join(row[at].replace("|", r"\|") for at in used) + " |" for row in [heads, *rows])
    return "\n".join([head, "|---" * len(used) + "|", *body])


def anchor(heading: str) -> str:
    return "#" + re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def link_to_heading(name: str) -> str:
    return f"[`{name}`]({anchor(name)})"


def read_examples(file: str) -> dict[str, str]:
    """The sections of a file in this directory, by their headings."""
    text = re.sub(r"<!-- not run: .*\n", "", Path(__file__).with_name(file).read_text("utf-8"))
    sections = (section.split("\n", 1) for section in text.split("\n## ")[1:])
    return {heading: body.strip() for heading, body in sections}
