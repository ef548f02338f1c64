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

from testkit import eventually, free_ports

PROGRAM = os.environ["BELLWETHER"]
GUIDE = Path("docs/guides/applications.md").read_text()
# Enough to show why a process failed.
LOG_LINES = 40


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

    def write(self, name: str, text: str) -> Path:
        path = self.directory / name
        path.write_text(text)
        return path

    def start(self, name: str, *command: str | Path, **variables: str) -> subprocess.Popen:
        log = self.directory / f"{name}.log"
        with log.open("w") as output:
            process = subprocess.Popen(
                command,
                cwd=self.directory,
                env=self.environment | variables,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        self.callback(print_end, log)
        self.callback(kill, process)
        return process


class Cluster:
    """Three nodes on loopback, numbered from 0. `third` holds further variables for the last one."""

    def __init__(self, processes: Processes, third: dict[str, str] | None = None) -> None:
        self.processes = processes
        self.addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
        self.replacements = {f"node-{node + 1}:4000": address for node, address in enumerate(self.addresses)}
        self.running = {node: self.start(node, third if third and node == 2 else {}) for node in range(3)}
        for address in self.addresses:
            eventually(lambda at=address: request(f"http://{at}/readyz"), what="a node is ready", ignoring=(OSError,))

    def start(self, node: int, variables: dict[str, str]) -> subprocess.Popen:
        name = f"node-{node + 1}"
        flags = {
            "node-id": name,
            "port": self.addresses[node].split(":")[1],
            "advertise-url": f"http://{self.addresses[node]}",
            "peers": ",".join(f"http://{address}" for address in self.addresses),
            "data-dir": name,
        }
        arguments = [f"--{flag}={value}" for flag, value in flags.items()]
        return self.processes.start(name, PROGRAM, "serve", *arguments, **variables)

    def status(self, node: int) -> dict[str, Any]:
        return json.loads(request(f"http://{self.addresses[node]}/status"))

    def leader(self) -> int:
        def leaders() -> list[int]:
            return [node for node in self.running if self.status(node)["role"] == "leader"]

        return eventually(leaders)[0]

    def kill(self, node: int) -> None:
        kill(self.running.pop(node))

    def run(self, arguments: str) -> None:
        """Runs the command line against this cluster."""
        command = [PROGRAM, *shlex.split(arguments), "--endpoint", ",".join(self.addresses)]
        subprocess.run(command, env=self.processes.environment, check=True)


def kill(process: subprocess.Popen) -> None:
    process.kill()
    process.wait()


def print_end(log: Path) -> None:
    print(f"--- {log}", *log.read_text(errors="replace").splitlines()[-LOG_LINES:], sep="\n")


def request(url: str, body: object = None, headers: dict[str, str] | None = None) -> bytes:
    """Sends a GET, or a POST if there is a body. Raises OSError unless it succeeds."""
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(url, data, headers or {}), timeout=30) as response:
        return response.read()
