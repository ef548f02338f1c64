"""The recipes as the guide prints them, and the processes that run them."""

import contextlib
import json
import os
import re
import shlex
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from launcher import Launcher, spawn_logged, tail
from testkit import eventually

PROGRAM = os.environ["BELLWETHER"]
GUIDE = Path("docs/guides/applications.md").read_text()


class Recipe:
    """One section of the guide."""

    def __init__(self, heading: str) -> None:
        self.text = GUIDE.split(f"\n## {heading}\n")[1].split("\n## ")[0]

    def configuration(self, replacements: dict[str, str]) -> str:
        """The fenced block, with the host names, ports and paths of this test."""
        (block,) = re.findall(r"^```\w+\n(.*?)^```$", self.text, re.DOTALL | re.MULTILINE)
        for old, new in replacements.items():
            assert old in block, f"the guide no longer has {old}"
            block = block.replace(old, new)
        return block

    def commands(self) -> list[str]:
        """The arguments of each `bellwether` command in the prose."""
        return [arguments for _, arguments in re.findall(r"(`+)bellwether (.+?)\1", self.text)]


class Processes(contextlib.ExitStack):
    """Starts programs in one directory. At the end, it kills them and prints their logs, for a failed test to show."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.directory = directory
        # The caller's variables, such as VAULT_ADDR or PGHOST, would override the recipes.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(directory)}
        self.callback(lambda: print(tail(*directory.glob("*.log"))))

    def write(self, name: str, text: str) -> Path:
        path = self.directory / name
        path.write_text(text)
        return path

    def start(self, name: str, *command: str | Path, **variables: str) -> subprocess.Popen:
        process = spawn_logged(command, self.directory / f"{name}.log", self.environment | variables)
        self.callback(kill, process)
        return process


class Cluster(Launcher):
    """Three nodes on loopback. `third` holds further variables for the last one."""

    def __init__(self, processes: Processes, third: dict[str, str] | None = None) -> None:
        super().__init__(PROGRAM, processes.directory, "--advertise-url={url}", env=processes.environment)
        processes.callback(self.close)
        self.replacements = {f"node-{node}:4000": f"127.0.0.1:{port}" for node, port in self.ports.items()}
        for node in self.names:
            self.spawn(node, **(third if third and node == 3 else {}))
        self.start()

    def status(self, node: int) -> dict[str, Any]:
        return json.loads(request(f"{self.urls[node]}/status"))

    def leader(self) -> int:
        def leaders() -> list[int]:
            return [node for node in self.running if self.status(node)["role"] == "leader"]

        return eventually(leaders)[0]

    def run(self, arguments: str) -> None:
        """Runs the command line against this cluster."""
        command = [PROGRAM, *shlex.split(arguments), "--endpoint", ",".join(self.replacements.values())]
        subprocess.run(command, env=self.env, check=True)


def kill(process: subprocess.Popen) -> None:
    process.kill()
    process.wait()


def request(url: str, body: object = None, headers: dict[str, str] | None = None, method: str | None = None) -> bytes:
    """By default sends a GET, or a POST if there is a body. Raises OSError unless it succeeds."""
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(
        urllib.request.Request(url, data, headers or {}, method=method), timeout=30
    ) as response:
        return response.read()
