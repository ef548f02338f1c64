"""Runs the blocks of the guides that begin with `# On HOST`. tests/it/repository/docs.rs runs all others."""

import re
from collections import defaultdict
from pathlib import Path

from machines import DISK

NODES = ["node-1", "node-2", "node-3"]


def read_sections():
    """The blocks below each heading, with their languages."""
    sections = defaultdict(list)
    for page in Path("docs/guides").glob("*.md"):
        for heading, language, block in re.findall(r"(?ms)^#+ ([^\n]*)|^```(\w*)\n(.*?)^```", page.read_text()):
            if heading:
                section = f"{page.stem}: {heading}"
            elif block.startswith("# On "):
                sections[section].append((language, block))
    return dict(sections)


class Reader:
    def __init__(self, site):
        self.site = site
        self.sections = read_sections()
        self.unread = set(self.sections)

    def follow(self, section, each=NODES, names=None):
        """`each` are the hosts of `# On each ...`, and `names` maps the guide's hosts to those of this cluster."""
        self.unread.discard(section)
        for language, example in self.sections[section]:
            block = re.sub(r"node-\d", lambda found: (names or {}).get(found[0], found[0]), example)
            block = re.sub("/dev/sdX|LABEL=bellwether", DISK, block)
            for part in re.split(r"(?m)^# On ", block)[1:]:
                comment, _, commands = part.partition("\n")
                hosts = each if comment.startswith("each") else comment.partition(":")[0].split(" and ")
                for host in hosts:
                    if language == "console":
                        compare(self.site[host], commands)
                    else:
                        self.site[host].pipe(commands)


def compare(host, transcript):
    """Runs each line after `$ `. In the output below it, `...` stands for any text."""
    for step in re.split(r"(?m)^\$ ", transcript)[1:]:
        command, _, expected = step.strip().partition("\n")
        printed = host.run(command)
        assert not expected or re.fullmatch(".*".join(map(re.escape, expected.split("..."))), printed), command
