"""A client that keeps writing, and checks that no acknowledged write is lost."""

import re
import subprocess

from guides import NODES
from testkit import eventually

# It uses whichever endpoints and login the administrator has exported last.
WRITER = """
cd
for n in $(seq 100000); do
    (source .variables; bellwether put written/$n $n) &>/dev/null && echo $n >> acknowledged
    sleep 0.2
done
"""


class Writer:
    """Ends with its host."""

    def __init__(self, admin):
        self.admin = admin
        self.excused = set()
        admin.run("touch acknowledged")
        self.process = subprocess.Popen(admin.command(WRITER))

    def acknowledged(self):
        return set((self.admin.root / "home/ops/acknowledged").read_text().split())

    def check(self, voters=NODES):
        """The cluster has these voters, takes writes, and has lost none."""
        before = self.acknowledged()
        eventually(lambda: self.acknowledged() != before, what="another write")
        stored = re.findall(r'"value":(\d+)', self.admin.run("bellwether export written/ --output jsonl"))
        assert before - self.excused <= set(stored)
        assert sorted(re.findall(r"(?m)^(\S+) +\S+ +yes", self.admin.run("bellwether member list"))) == voters
