"""What the Python tests and tools share. `tests/testkit/prelude.sh` puts this directory on the import path."""

import os
import random
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

ROOT = Path(__file__).resolve().parents[3]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")

# Generous, because only a failing test waits that long.
DEADLINE_SECONDS = 60
# Below the ports of the Rust tests, of `bellwether lab`, and of outgoing connections.
PORTS = range(8_200, 10_000)
# A data directory remembers its peers' ports, so a fixture must use ports on which no test listens.
FIXTURE_PORTS = range(32_000, 32_768)

_given_ports: set[int] = set()


def eventually(
    check: Callable[[], T | None],
    seconds: float = DEADLINE_SECONDS,
    what: str | None = None,
    *,
    ignoring: tuple[type[Exception], ...] = (),
    interval: float = 0.05,
) -> T:
    """Repeats the check until it returns a true value, and returns that value. Fails after `seconds`.

    An exception of the types in `ignoring` counts as a failed attempt.
    """
    deadline = time.monotonic() + seconds
    while True:
        cause = None
        try:
            if result := check():
                return result
        except ignoring as error:
            cause = error

        if time.monotonic() > deadline:
            raise AssertionError(f"not within {seconds} s: {what or getattr(check, '__name__', check)}") from cause
        time.sleep(interval)


def free_ports(count: int, among: range = PORTS) -> list[int]:
    """Returns consecutive free ports. This process gets each port only once, because a node may restart on it."""
    firsts = among[: len(among) - count + 1]
    for first in random.sample(firsts, len(firsts)):
        ports = list(range(first, first + count))
        if _given_ports.isdisjoint(ports) and all(map(_is_free, ports)):
            _given_ports.update(ports)
            return ports
    raise OSError(f"no {count} consecutive ports from {among.start} to {among.stop - 1} are free")


def _is_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


def report_skip(name: str, reason: str) -> bool:
    """Reports a check that cannot run on this machine. Returns whether that is allowed."""
    script = ROOT / "tests/testkit/bin/skip"
    return subprocess.run([script, name, reason], check=False).returncode == 0
