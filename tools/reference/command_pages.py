"""A page for each command, from its `--help` and its section in `command_examples.md`."""

import re
import textwrap
from collections.abc import Callable
from dataclasses import dataclass

from markup import code, link_to_heading, prose, read_examples, sentence, table

# Runs the program with these arguments, and returns its output.
Program = Callable[..., str]

# A heading such as `Options:`, and the indented lines below it.
SECTION = re.compile(r"^(?!Example)([A-Z][A-Za-z ]+):\n((?:(?: .*)?\n)+)", re.MULTILINE)
# The beginning of an entry in a section. Its description is indented further.
ENTRY = re.compile(r"^(?: {2}(?=\S)| {6}(?=--))", re.MULTILINE)
OUTPUT = "-o, --output <FORMAT>"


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
        if lead.startswith(("Example", "More examples")):
            blocks.append(code("sh", re.sub(r"(?m)((?<=\S) {2,}|^ {20,})(?=[a-z])", r"\1# ", lines)))
        elif indented:
            blocks.append(code("text", lines))
    return blocks


def describe(program: Program, command: str, shared: dict[str, str], examples: dict[str, str]) -> list[str]:
    """`shared` has the connection flags and `--output`. Removes the examples that it uses."""
    words = command.split()
    found = read_help(program, *words)
    blocks = [f"{'#' * len(words)} bellwether {command}", *paragraphs(found.about), code("text", found.usage)]

    if actions := found.sections.get("Commands"):
        rows = [[link_to_heading(f"bellwether {command} {name}"), prose(about)] for name, about in actions.items()]
        blocks += [table(["command", "purpose"], rows), *paragraphs(found.epilogue)]
        for action in actions:
            blocks += describe(program, f"{command} {action}", shared, examples)
        return blocks

    if command in examples:
        blocks += ["For example:", examples.pop(command)]
        found.epilogue = re.sub(r"Examples?:", "More examples:", found.epilogue)
    else:
        assert "Example" in found.epilogue, f"`{command}` needs an example in its help or in command_examples.md"

    blocks.append(flag_table("argument", found.sections.pop("Arguments", {})))
    if command == "etcd":
        # It has its own parser, whose help lists the flags without a heading.
        return [*blocks, paragraphs(found.epilogue)[0], program("docs", "etcd-flags").strip()]

    flags = {name: text for section in found.sections.values() for name, text in section.items()}
    if command == "serve":
        flags = {name: text for name, text in flags.items() if "[env: " not in text or name.startswith("--config ")}
        blocks.append("Every [setting](../reference/configuration.md) is a flag, too.")

    links = []
    connection = {name: text for name, text in shared.items() if name != OUTPUT}
    if connection.items() <= flags.items():
        flags = {name: text for name, text in flags.items() if name not in connection}
        links.append("the [connection flags](README.md#connection-flags)")
    # A few commands have their own formats.
    if flags.get(OUTPUT) == shared[OUTPUT]:
        del flags[OUTPUT]
        links.append("[`--output`](README.md#output-format)")
    blocks.append(flag_table("flag", flags))
    if links:
        blocks.append(f"The command takes {' and '.join(links)}.")
    return blocks + paragraphs(found.epilogue)


def pages(program: Program) -> dict[str, list[str]]:
    groups = read_help(program).sections
    del groups["Options"]
    # The program's help hides this command.
    groups["Help"]["docs"] = read_help(program, "docs").about
    flags = read_help(program, "get").sections
    connection = flags["Connection"]
    output = {OUTPUT: flags["Options"][OUTPUT]}

    index = [
        "# Commands",
        "[The command-line reference](../reference/command-line.md) has the exit codes and the rules for all commands.",
        "An example may need a key, lease, user or role that the example of another command creates.",
        "In the output of an example, `...` stands for text that varies or is left out.",
    ]
    for group, commands in groups.items():
        rows = [[f"[`{name}`]({name}.md)", prose(about)] for name, about in commands.items()]
        index += [f"## {group}", table(["command", "purpose"], rows)]
    index += ["## Connection flags", "You can put these before or after the command.", flag_table("flag", connection)]
    index += ["## Output format", "A command with other formats lists them on its page.", flag_table("flag", output)]

    names = [name for commands in groups.values() for name in commands]
    examples = read_examples("command_examples.md")
    described = {name: describe(program, name, connection | output, examples) for name in names}
    assert not examples, f"these examples belong to no command: {list(examples)}"
    return {"README": index} | described
