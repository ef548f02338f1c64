#!/usr/bin/env python3
"""Measures how a rollout grows with its group: the time from a release to the end of `rollout --wait`, and the requests.

Usage: bench/rollout.py PROGRAM [ROUNDS], with a release build on an idle machine

The instances run `sleep` and are ready at once, so the time is that of Bellwether and of starting processes. They share
the machine with three nodes. Some requests are periodic: an instance renews its leases, probes the nodes of its watches,
and polls its place in the lock's queue. Their number grows with both the group and the time, so it is shown apart.
"""

import contextlib
import pathlib
import re
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import Counter

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "tests/testkit/python"))
from launcher import Launcher, spawn_logged
from testkit import eventually

SIZES = (10, 100)
ROUNDS = 5
START_SECONDS = 120
PERIODIC = {"GET /livez", "PUT /v1/leases/{lease}", "GET /v1/changes", "GET /key/{key}"}
COUNT = re.compile(
    r'^bellwether_request_duration_seconds_count\{method="(\w+)",route="([^"]*)".*\} (\d+)$', re.MULTILINE
)


def requests(nodes: Launcher) -> Counter[str]:
    """The requests that all nodes have answered so far, by route."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    counts: Counter[str] = Counter()
    for url in nodes.urls.values():
        with opener.open(f"{url}/metrics") as reply:
            for method, route, count in COUNT.findall(reply.read().decode()):
                counts[f"{method} {route}"] += 0 if route == "/metrics" else int(count)
    return counts


def measure(nodes: Launcher, size: int, rounds: int) -> list[float]:
    """The medians of the seconds, of the requests for the rollout, and of all requests."""
    env = nodes.env | {"BELLWETHER_ENDPOINT": ",".join(nodes.urls.values())}
    name = f"of-{size}"

    def run(*words: str) -> str:
        return subprocess.run([nodes.program, *words], env=env, check=True, capture_output=True, text=True).stdout

    run("put", f"{name}/round", "0")
    command = [nodes.program, "run", name, "--watch", "--group", name, "--ready", "true", "--", "sleep", "3600"]
    with contextlib.ExitStack() as stack:
        for _ in range(size):
            process = stack.enter_context(spawn_logged(command, nodes.directory / "instances.log", env))
            stack.callback(process.terminate)
        failures = (subprocess.CalledProcessError,)
        eventually(lambda: run("rollout", name).count("current") == size, START_SECONDS, ignoring=failures, interval=1)

        results = []
        for number in range(1, rounds + 1):
            before, began = requests(nodes), time.perf_counter()
            run("put", f"{name}/round", str(number))
            run("rollout", name, "--wait")
            seconds = time.perf_counter() - began
            sent = requests(nodes) - before
            work = sum(count for route, count in sent.items() if route not in PERIODIC)
            results.append((seconds, work, sent.total()))
        print(f"{size} instances, last round: {dict(sent.most_common())}", file=sys.stderr)
    return [statistics.median(column) for column in zip(*results, strict=True)]


def main(program: str, rounds: int) -> None:
    with tempfile.TemporaryDirectory() as place, contextlib.closing(Launcher(program, pathlib.Path(place))) as nodes:
        nodes.start()
        few, many = (measure(nodes, size, rounds) for size in SIZES)

    print(f"| | {SIZES[0]} instances | {SIZES[1]} instances | ratio |\n|---|---:|---:|---:|")
    labels = ("seconds", "requests, without the periodic ones", "all requests")
    for label, small, large in zip(labels, few, many, strict=True):
        print(f"| {label} | {small:.4g} | {large:.4g} | {large / small:.1f} |")


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    main(sys.argv[1], int(sys.argv[2]) if len(sys.argv) == 3 else ROUNDS)
