#!/usr/bin/env python3
"""Measures `history --prefix` for a quiet folder and for the whole store, among a million other changes.

Usage: bench/history.py PROGRAM
"""

import contextlib
import http.client
import json
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "tests/testkit/python"))
from launcher import Launcher

FOLDER_KEYS = 1000
# Each other change has a key of its own, which is the slowest case for the whole store.
OTHER_KEYS = 1_000_000
ROUNDS = 21


def run(node: Launcher, *words: str, text: str = "") -> str:
    command = [node.program, *words, "--endpoint", node.urls[1]]
    return subprocess.run(command, input=text, text=True, capture_output=True, check=True).stdout


def history_ms(node: Launcher, prefix: str) -> float:
    """The median time of the whole command."""
    times = []
    for _ in range(ROUNDS):
        began = time.perf_counter()
        printed = run(node, "history", "--prefix", prefix, "--output", "jsonl")
        times.append(1000 * (time.perf_counter() - began))
        assert len(printed.splitlines()) == 20
    return statistics.median(times)


def put_ms(connection: http.client.HTTPConnection) -> float:
    began = time.perf_counter()
    connection.request("PUT", "/key/probe", "1")
    assert json.load(connection.getresponse())["success"]
    return 1000 * (time.perf_counter() - began)


def measure(node: Launcher) -> None:
    for prefix, count in [("config/", FOLDER_KEYS), ("other/", OTHER_KEYS)]:
        keys = json.dumps({f"{number:07}": number for number in range(count)})
        run(node, "import", "-", "--format", "json", "--into", prefix, text=keys)
    print(f"the folder: {history_ms(node, 'config/'):.0f} ms; the whole store: {history_ms(node, ''):.0f} ms")

    connection = http.client.HTTPConnection(node.urls[1].removeprefix("http://"))
    alone = [put_ms(connection) for _ in range(2000)]
    beside = []
    with ThreadPoolExecutor(1) as pool:
        reads = pool.submit(history_ms, node, "")
        while not reads.done():
            beside.append(put_ms(connection))
        reads.result()

    for title, times in [("alone", alone), ("beside reads of the whole store", beside)]:
        percentiles = statistics.quantiles(times, n=100)
        print(f"a put {title}: median {percentiles[49]:.1f} ms, 99th percentile {percentiles[98]:.1f} ms")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        launcher = Launcher(str(pathlib.Path(sys.argv[1]).resolve()), pathlib.Path(directory), names=["node-1"])
        with contextlib.closing(launcher):
            launcher.start()
            measure(launcher)
