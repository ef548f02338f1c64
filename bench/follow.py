#!/usr/bin/env python3
"""Measures how much throughput `snapshot save --follow` costs writers that saturate three nodes.

Usage: bench/follow.py PROGRAM [CLUSTERS]

The machine's speed drifts, so the writers run all the time, and the archiver runs in every other turn of a few
seconds. A turn with the archiver begins when that has caught up, and is compared with the turns before and after it.
"""

import contextlib
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "tests/testkit/python"))
from launcher import Launcher
from testkit import eventually

TURN_SECONDS = 1.5
# The archiver first reads what was written during the turn without it.
CATCH_UP_SECONDS = 0.75
# More would let the history grow until a compaction disturbs the turns.
TURNS_PER_CLUSTER = 8


@contextlib.contextmanager
def running(*command: object) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(list(map(str, command)), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield process
            assert process.poll() is None, f"{command} has ended"
        finally:
            process.kill()


def status(url: str) -> dict[str, int]:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{url}/status") as reply:
        answer: dict[str, int] = json.load(reply)
    return answer


def cpu_seconds(pid: int) -> float:
    threads = pathlib.Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def bytes_in(directory: pathlib.Path) -> int:
    return sum(path.stat().st_size for path in directory.rglob("*"))


def writes_per_second(url: str) -> float:
    first, began = status(url)["revision"], time.monotonic()
    time.sleep(TURN_SECONDS)
    return (status(url)["revision"] - first) / (time.monotonic() - began)


def measure(program: str, place: pathlib.Path) -> Iterator[tuple[float, float, float]]:
    """For each turn: the rate without the archiver, the rate with it, and its share of the machine's CPU time."""
    nodes = Launcher(program, place, "--advertise-url={url}")
    urls = list(nodes.urls.values())
    endpoints = f"--endpoint={','.join(urls)}"
    with contextlib.closing(nodes), contextlib.ExitStack() as processes:
        nodes.start()

        archiver = (program, "snapshot", "save", "--follow", place / "backups", endpoints)
        with running(*archiver):
            eventually(lambda: any((place / "backups").rglob("*.db.zst")))
            processes.enter_context(running(program, "bench", "put", "--clients=64", "--duration=1h", endpoints))
            writes_per_second(urls[0])

        before = writes_per_second(urls[0])
        for _ in range(TURNS_PER_CLUSTER):
            with running(*archiver) as process:
                time.sleep(CATCH_UP_SECONDS)
                used, saved = cpu_seconds(process.pid), bytes_in(place / "backups")
                followed = writes_per_second(urls[0])
                share = (cpu_seconds(process.pid) - used) / TURN_SECONDS / len(os.sched_getaffinity(0))
                assert bytes_in(place / "backups") > saved, "the archiver does not follow"
            after = writes_per_second(urls[0])
            yield (before + after) / 2, followed, share
            before = after
        nodes.check_running()


def main() -> None:
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    turns: list[tuple[float, float, float]] = []
    for _ in range(int(sys.argv[2]) if sys.argv[2:] else 6):
        with tempfile.TemporaryDirectory() as place:
            turns += measure(sys.argv[1], pathlib.Path(place))

    alone, followed, share = map(statistics.mean, zip(*turns, strict=True))
    error = statistics.stdev(turn[1] - turn[0] for turn in turns) / len(turns) ** 0.5 / alone
    print(f"{len(turns)} turns: {alone:.0f} writes/s alone, and {followed:.0f} with --follow")
    print(f"ratio {followed / alone:.3f} ± {2 * error:.3f} (two standard errors); the archiver's CPU time: {share:.1%}")


main()
