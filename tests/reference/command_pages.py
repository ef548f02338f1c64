"""A page for each command, from its `--help`. A command whose help has no example borrows those of a guide."""

import re
import textwrap
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from markup import code, link_to_heading, prose, sentence, table

# Runs the program with these arguments, and returns its output.
Program = Callable[..., str]

# A heading such as `Options:`, and the indented lines below it.
SECTION = re.compile(r"^(?!Example)([A-Z][A-Za-z ]+):\n((?:(?: .*)?\n)+)", re.MULTILINE)
# The beginning of an entry in a section. Its description is indented further.
ENTRY = re.compile(r"^(?: {2}(?=\S)| {6}(?=--))", re.MULTILINE)
# More would mostly repeat a command with other names.
MAX_BORROWED_EXAMPLES = 4


@dataclass
class Help:
    about: str
    usage: str
    sections: dict[str, dict[str, str]]
    """The descriptions of the flags, arguments or commands below each heading."""
    epilogue: str


def read_help(program: Program, *words: str) -> Help:
    about, rest = program(*words, "--help").split("\nUsage: ", 1)
    usage, rest = rest.split("\n\n", 1)
    sections = {heading: read_entries(body) for heading, body in SECTION.findall(rest)}
    return Help(about, usage, sections, SECTION.sub("", rest))


def read_entries(section: str) -> dict[str, str]:
    entries = (re.split(r" {2,}|\n", entry, maxsplit=1) for entry in ENTRY.split(section)[1:])
    return {name: " ".join(text.split()) for name, text in entries if name not in ("help", "-h, --help")}


def flag_row(name: str, description: str) -> list[str]:
    note = r" ?\[(default|env|possible values): (.*?)\](?= \[| Possible|$)"
    notes = dict(re.findall(note, description))
    meaning, _, choices = re.sub(note, "", description).partition("Possible values:")
    meaning = prose(meaning) + re.sub(r" ?(?<!\S)- ([\w-]+)", r"<br>`\1`", prose(choices))
    if values := notes.get("possible values"):
        meaning = f"{sentence(meaning)} One of `{values.replace(', ', '`, `')}`".lstrip()

    variable = f"<br>`{notes['env'].rstrip('=')}`" if "env" in notes else ""
    default = notes.get("default", "")
    return [f"`{name}`{variable}", meaning, f"`{default}`" if len(default.split()) == 1 else prose(default)]


def flag_table(kind: str, entries: dict[str, str]) -> str:
    return table([kind, "meaning", "default"], [flag_row(*entry) for entry in entries.items()])


def paragraphs(text: str) -> list[str]:
    """Indented lines are code. An example's explanation becomes a comment, so that the line can be pasted."""
    blocks = []
    for paragraph in text.strip().split("\n\n"):
        lead, _, indented = paragraph.partition("\n  ")
        blocks.append(sentence(prose(lead)))
        lines = textwrap.dedent(f"  {indented}")
        if lead.startswith("Example"):
            blocks.append(code("sh", re.sub(r"(?m)((?<=\S) {2,}|^ {20,})(?=[a-z])", r"\1# ", lines)))
        elif indented:
            blocks.append(code("text", lines))
    return blocks


def borrowed_examples(command: str, guides: Path) -> list[str]:
    """Takes them from the guide that has the most. Lines that need the rest of their script are left out."""
    line = re.compile(rf"^(?:\$ |sudo )?(bellwether {command}(?: (?:[^$&\\\n]|\\\n)*)?)$", re.MULTILINE)
    texts = {guide.name: guide.read_text("utf-8") for guide in sorted(guides.glob("*.md"))}
    name = max(texts, key=lambda name: len(set(line.findall(texts[name]))))
    examples = list(dict.fromkeys(line.findall(texts[name])))[:MAX_BORROWED_EXAMPLES]
    if not examples:
        return []
    title = texts[name].splitlines()[0].removeprefix("# ")
    return [f"From the guide [{title}](../guides/{name}):", code("sh", "\n".join(examples))]


def describe(program: Program, command: str, shared: dict[str, str], guides: Path) -> list[str]:
    words = command.split()
    found = read_help(program, *words)
    blocks = [f"{'#' * len(words)} bellwether {command}", *paragraphs(found.about), code("text", found.usage)]

    if actions := found.sections.get("Commands"):
        rows = [[link_to_heading(f"bellwether {command} {name}"), prose(about)] for name, about in actions.items()]
        blocks += [table(["command", "purpose"], rows), *paragraphs(found.epilogue)]
        for action in actions:
            blocks += describe(program, f"{command} {action}", shared, guides)
        return blocks

    blocks.append(flag_table("argument", found.sections.pop("Arguments", {})))
    if command == "etcd":
        # It has its own parser, whose help lists the flags without a heading.
        blocks += [paragraphs(found.epilogue)[0], program("docs", "etcd-flags").strip()]
        return blocks + borrowed_examples(command, guides)

    flags = {name: text for section in found.sections.values() for name, text in section.items()}
    if command == "serve":
        flags = {name: text for name, text in flags.items() if "[env: " not in text or name.startswith("--config ")}
        blocks.append("Every [setting](../reference/configuration.md) is a flag, too.")
    if shared.items() <= flags.items():
        blocks.append(flag_table("flag", {name: text for name, text in flags.items() if name not in shared}))
        blocks.append("It takes the [connection flags](README.md#connection-flags).")
    else:
        blocks.append(flag_table("flag", flags))

    blocks += paragraphs(found.epilogue)
    return blocks if "Example" in found.epilogue else blocks + borrowed_examples(command, guides)


def pages(program: Program, guides: Path) -> dict[str, list[str]]:
    groups = read_help(program).sections
    del groups["Options"]
    # The program's help hides this command.
    groups["Help"]["docs"] = read_help(program, "docs").about
    shared = read_help(program, "get").sections["Connection"]

    index = [
        "# Commands",
        "[The command-line reference](../reference/command-line.md) has the exit codes and the rules for all commands.",
    ]
    for group, commands in groups.items():
        rows = [[f"[`{name}`]({name}.md)", prose(about)] for name, about in commands.items()]
        index += [f"## {group}", table(["command", "purpose"], rows)]
    index += ["## Connection flags", "You can put these before or after the command.", flag_table("flag", shared)]

    names = [name for commands in groups.values() for name in commands]
    return {"README": index} | {name: describe(program, name, shared, guides) for name in names}
