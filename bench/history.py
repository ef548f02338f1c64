#!/usr/bin/env python3
"""Measures `history --prefix` for a quiet folder and for the whole store, among a million other changes, and the time
that it takes to skip ended locks.

Usage: bench/history.py PROGRAM
"""

import base64
import contextlib
import http.client
import json
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "tests/testkit/python"))
from launcher import Launcher

FOLDER_KEYS = 1000
# Each other change has a key of its own, which is the slowest case for the whole store.
OTHER_KEYS = 1_000_000
ROUNDS = 21
LOCKS_PER_TXN = 125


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


def add_ended_locks(connection: http.client.HTTPConnection, prefix: str, count: int) -> None:
    def post(path: str, body: object) -> dict[str, str]:
        connection.request("POST", f"/v3/{path}", json.dumps(body))
        response = connection.getresponse()
        assert response.status == 200
        return dict(json.load(response))

    for _ in range(count // LOCKS_PER_TXN):
        lease = post("lease/grant", {"TTL": 60})["ID"]
        keys = (base64.b64encode(f"{prefix}{uuid.uuid4().hex}".encode()).decode() for _ in range(LOCKS_PER_TXN))
        post("kv/txn", {"success": [{"request_put": {"key": key, "lease": lease}} for key in keys]})
        post("lease/revoke", {"ID": lease})


def measure_skipping(node: Launcher) -> None:
    connection = http.client.HTTPConnection(node.urls[1].removeprefix("http://"))
    for count in [100_000, 1_000_000]:
        prefix = f"locks-{count}/"
        add_ended_locks(connection, prefix, count)
        began = time.perf_counter()
        assert not run(node, "history", "--prefix", prefix, "--skip-leased", "--output", "jsonl")
        print(f"skipping {count} ended locks: {time.perf_counter() - began:.2f} s")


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
            measure_skipping(launcher)
