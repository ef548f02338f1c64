"""Fresh clusters for tests. pytest finds the fixtures `bellwether_cluster` and `bellwether_client` by itself.

They need the program `bellwether`: on the `PATH`, installed from its wheel by pip or pipx, or named by the variable
`BELLWETHER`.
"""

import json
import os
import shutil
import subprocess
import sysconfig
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

from ._blocking import Client

if TYPE_CHECKING:
    from typing_extensions import Self

# The login and the certificates of a developer's real cluster are not meant for one of these.
_FOREIGN = [f"BELLWETHER_{name}" for name in ("CONTEXT", "USER", "PASSWORD_FILE", "CACERT", "CERT", "KEY")]


def _find_program() -> str:
    if named := os.environ.get("BELLWETHER"):
        program = shutil.which(named)
    else:
        # An editor runs pytest without activating its environment, and pipx leaves the PATH alone.
        pipx = os.environ.get("PIPX_BIN_DIR") or os.path.expanduser("~/.local/bin")
        installed = os.pathsep.join([sysconfig.get_path("scripts"), pipx])
        program = shutil.which("bellwether") or shutil.which("bellwether", path=installed)
    if program is None:
        raise FileNotFoundError("the program bellwether is not on the PATH; set BELLWETHER to its path")
    return program


class Cluster:
    """A cluster of `bellwether up --temporary`, which takes further `flags`, such as `"--nodes=1"` or `"--tls"`."""

    def __init__(self, *flags: str) -> None:
        self._program = program = _find_program()

        self._owner = os.getpid()
        # The command ends with a line or with its input, and the cluster with it, even if this process is killed.
        command = [program, "up", "--temporary", "--output=json", "--run=read -r line || true", *flags]
        self._up = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._up.stdout is not None
        if not (line := self._up.stdout.readline()):
            self.close()
            raise RuntimeError("the cluster did not start; standard error has the reason")

        ready = json.loads(line)
        self.endpoints: list[str] = ready["endpoints"]
        """The URLs of the nodes."""
        self.env: dict[str, str] = ready["env"]
        """The variables with which clients and the command line find this cluster."""

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops the nodes, and deletes their data."""
        if os.getpid() == self._owner and self._up.returncode is None:
            # A forked child may keep the pipe open, so its end would not be enough.
            self._up.communicate(b"\n")

    def cli(self, *words: str) -> str:
        """Runs a command of `bellwether`, such as `cli("node", "kill", "node-1")`, and returns its output."""
        env = {name: value for name, value in os.environ.items() if name not in _FOREIGN} | self.env
        return subprocess.run([self._program, *words], env=env, check=True, text=True, stdout=subprocess.PIPE).stdout


@pytest.fixture
def bellwether_cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """Three fresh nodes. A `Client()` without arguments connects to them, also in a child process."""
    for name in _FOREIGN:
        monkeypatch.delenv(name, raising=False)
    with Cluster() as cluster:
        for name, value in cluster.env.items():
            monkeypatch.setenv(name, value)
        yield cluster


@pytest.fixture
def bellwether_client(bellwether_cluster: Cluster) -> Iterator[Client]:
    """A client of `bellwether_cluster`."""
    with Client(bellwether_cluster.endpoints) as client:
        yield client
