"""Starts, awaits and kills `bellwether serve` processes. Requests and faults are left to each suite."""

import os
import shutil
import ssl
import subprocess
import urllib.request
from collections.abc import Sequence
from pathlib import Path

from testkit import DEADLINE_SECONDS, PORTS, eventually, free_ports

# Enough to show why a process failed.
LOG_LINES = 40


class Launcher:
    """One cluster's nodes on loopback, numbered from 1. `directory` gets their data in NAME and their log in NAME.log.

    Each node gets `flags`, in which `{name}` and `{url}` stand for its own. Use `contextlib.closing` to kill them.
    """

    def __init__(
        self,
        program: str | Path,
        directory: Path,
        *flags: str,
        names: Sequence[str] = ("node-1", "node-2", "node-3"),
        scheme: str = "http",
        among: range = PORTS,
        env: dict[str, str] | None = None,
    ) -> None:
        self.program = os.path.abspath(shutil.which(program) or program)
        self.directory = directory
        self.flags = flags
        self.env = dict(os.environ) if env is None else env
        self.names = dict(enumerate(names, 1))
        self.ports = dict(enumerate(free_ports(len(names), among), 1))
        self.urls = {node: f"{scheme}://127.0.0.1:{port}" for node, port in self.ports.items()}
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def spawn(self, node: int, program: str | None = None, **variables: str) -> None:
        command = [*self.wrapper(node), program or self.program, *self.arguments(node)]
        self.running[node] = spawn_logged(command, self.log(node), self.env | variables)

    def wrapper(self, node: int) -> list[str]:
        """The words before the program. They must execute it in the same process, which gets the signals."""
        return []

    def arguments(self, node: int) -> list[str]:
        name = self.names[node]
        peers = ",".join(url for other, url in self.urls.items() if other != node)
        # All released versions have these flags.
        flags = [f"--node-id={name}", f"--port={self.ports[node]}", f"--peers={peers}", f"--data-dir={name}"]
        return ["serve", *flags, *(flag.format(name=name, url=self.urls[node]) for flag in self.flags)]

    def start(self, seconds: float = DEADLINE_SECONDS, tls: ssl.SSLContext | None = None) -> None:
        """Spawns the nodes that are not running, and waits until all are ready."""
        for node in sorted(self.names.keys() - self.running.keys()):
            self.spawn(node)

        # A proxy of the environment is not meant for this machine.
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))

        def are_ready() -> bool:
            self.check_running()
            for url in self.urls.values():
                opener.open(f"{url}/readyz", timeout=seconds).close()
            return True

        eventually(are_ready, seconds, "all nodes are ready", ignoring=(OSError,))

    def check_running(self, failure: type[Exception] = AssertionError) -> None:
        for node, process in self.running.items():
            if process.poll() is not None:
                raise failure(f"{self.names[node]} exited with {process.returncode}:\n{tail(self.log(node))}")

    def log(self, node: int) -> Path:
        return self.directory / f"{self.names[node]}.log"

    def stop(self, node: int, seconds: float = DEADLINE_SECONDS) -> int:
        """Returns the exit code after SIGTERM. A node that times out stays in `running`, so that `close` kills it."""
        self.running[node].terminate()
        self.running[node].wait(seconds)
        return self.running.pop(node).returncode

    def kill(self, node: int) -> None:
        self.running[node].kill()
        self.running.pop(node).wait()

    def close(self) -> None:
        for node in list(self.running):
            self.kill(node)


def spawn_logged(command: Sequence[str | Path], log: Path, env: dict[str, str]) -> subprocess.Popen[bytes]:
    """Starts a program in the directory of its log."""
    with log.open("a") as file:
        return subprocess.Popen(command, cwd=log.parent, env=env, stdin=subprocess.DEVNULL, stdout=file, stderr=file)


def tail(*logs: Path) -> str:
    ends = ([f"--- {log}", *log.read_text(errors="replace").splitlines()[-LOG_LINES:]] for log in sorted(logs))
    return "\n".join(map("\n".join, ends))
