"""Operates clusters on the machines of the sizing guide. No node may end, and no acknowledged write may be lost."""

import base64
import http.client
import json
import mmap
import random
import re
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from limits import SECONDS, machines
from testkit import eventually

MIB = 1 << 20
SEED = 1
KEY_BYTES = 64
GUIDE = Path("docs/guides/deployment.md").read_text()


def prescribed(keys, value_bytes):
    """The disk and the memory, by the guide's own numbers."""

    def numbers(pattern):
        return map(int, re.search(pattern, GUIDE).groups())

    (overhead,) = numbers(r"value and (\d+) bytes")
    disk, times = numbers(r"Disk: (\d+) MiB, plus (\d+) times the data")
    memory, per_key = numbers(r"Memory: (\d+) MiB, plus (\d+) bytes per key")
    return disk * MIB + times * keys * (KEY_BYTES + value_bytes + overhead), memory * MIB + per_key * keys


def load(cluster, keys, value_bytes):
    """Random keys and values, which neither lie in order nor compress."""
    at_once = max(1, min(125, 800_000 // value_bytes))

    def write(first):
        rng = random.Random(SEED + first)
        puts = [
            {
                "put": f"data/{rng.randbytes(KEY_BYTES).hex()}"[:KEY_BYTES],
                "value": base64.b64encode(rng.randbytes(value_bytes)).decode(),
                "encoding": "base64",
            }
            for _ in range(min(at_once, keys - first))
        ]
        cluster.ask_until_done(1, "POST", "/v1/txn?forward=true", json.dumps({"then": puts}))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(write, range(0, keys, at_once)))


def churn(cluster, mib):
    """Passes so much through the log, but keeps the history short, because the guide counts that as data."""
    value, raw = random.Random(SEED).randbytes(MIB - 1000), {"content-type": "application/octet-stream"}
    for number in range(1, mib + 1):
        revision = cluster.ask_until_done(1, "PUT", "/key/churn?forward=true", value, raw)["revision"]
        if number % 20 == 0:
            cluster.ask(1, "POST", f"/v1/compact?forward=true&revision={revision}")


class Writer(threading.Thread):
    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.cluster, self.acknowledged, self.statuses, self.stopping = cluster, set(), set(), threading.Event()

    def run(self):
        number = 0
        while not self.stopping.wait(0.02):
            number += 1
            key = f"written/{number % 10}/{number}"
            try:
                status, _ = self.cluster.ask(1 + number % 3, "PUT", f"/key/{key}?forward=true&timeout=1s", "1")
            except (OSError, http.client.HTTPException):
                continue
            self.statuses.add(status)
            if status == 200:
                self.acknowledged.add(key)

    def verify(self):
        assert self.is_alive()
        self.stopping.set()
        self.join()
        assert len(self.acknowledged) > 100 and 507 not in self.statuses, self.statuses
        for node in self.cluster.names:
            paths = (f"/v1/keys?prefix=written/{part}/&limit=10000&consistency=linearizable" for part in range(10))
            found = {row["key"] for path in paths for row in self.cluster.ask_until_done(node, "GET", path)["keys"]}
            assert self.acknowledged <= found, f"node {node} lacks {self.acknowledged - found}"


def rolling_restart(cluster):
    for node in cluster.names:
        assert cluster.stop(node) == 0
        cluster.catch_up()


def long_absence(cluster):
    cluster.kill(3)
    churn(cluster, 1300)
    cluster.catch_up()
    assert "installed a snapshot" in cluster.log(3).read_text()


def wiped_member(cluster):
    cluster.kill(2)
    shutil.rmtree(cluster.data(2) / "log")
    for file in cluster.data(2).iterdir():
        if file.is_file():
            file.unlink()


def repair(cluster):
    key = cluster.ask_until_done(1, "GET", "/v1/keys?prefix=data/&limit=1&keys_only=true")["keys"][0]["key"]
    assert cluster.stop(1) == 0
    with (cluster.data(1) / "state.redb").open("r+b") as file, mmap.mmap(file.fileno(), 0) as database:
        while (at := database.find(key.encode())) >= 0:
            database[at] ^= 1
    cluster.catch_up()
    # As the node advises.
    (cluster.data(1) / "state.redb.damaged").unlink()


def backup(cluster):
    code, output = cluster.command("snapshot", "save", cluster.directory / "backup.db")
    assert code == 0, output


def defragmentation(cluster):
    for node in cluster.names:
        cluster.ask_until_done(node, "POST", "/v3/maintenance/defragment", "{}")


def deletion_of_everything(cluster):
    for command in (["del", "--prefix", "data/", "--timeout=60s"], ["compact"]):
        code, output = cluster.command(*command, "--yes")
        assert code == 0, output
    revision = cluster.ask_until_done(1, "PUT", "/key/churn?forward=true", "1")["revision"]
    cluster.ask_until_done(1, "POST", f"/v1/compact?forward=true&revision={revision}")
    for node in cluster.names:
        eventually(lambda node=node: cluster.ask(node, "GET", "/v1/facts")[1]["storeBytes"] < 5 * MIB, SECONDS)


def expect_keys(cluster, count):
    cluster.catch_up()
    for node in cluster.names:
        assert cluster.ask_until_done(node, "GET", "/v1/keys?prefix=data/&limit=1&keys_only=true")["count"] == count


def operate(keys, value_bytes):
    disk, memory = prescribed(keys, value_bytes)
    print(f"{keys} values of {value_bytes} bytes, {disk // MIB} MiB of disk, {memory // MIB} of memory, seed {SEED}")
    with machines(disk, memory) as cluster:
        load(cluster, keys, value_bytes)
        eventually(lambda: "disk-space" not in cluster.command("doctor", "--json")[1], what="doctor is content")
        writer = Writer(cluster)
        writer.start()

        steps = [rolling_restart, long_absence, wiped_member, repair, backup, defragmentation, deletion_of_everything]
        for step in steps:
            began = time.monotonic()
            step(cluster)
            expect_keys(cluster, 0 if step is deletion_of_everything else keys)
            peaks = [cluster.peak_mib(node) for node in cluster.names]
            free = [shutil.disk_usage(cluster.data(node)).free // MIB for node in cluster.names]
            print(f"  {step.__name__}: {time.monotonic() - began:.0f} s; MiB of memory {peaks}, and free {free}")
        writer.verify()


def backlog():
    """A follower that returns takes its backlog from the log, in memory that does not grow with it."""
    peaks = []
    for mib in (80, 800):
        with machines(4096 * MIB, 256 * MIB) as cluster:
            assert cluster.stop(3) == 0
            load(cluster, mib * 10, MIB // 10)
            expect_keys(cluster, mib * 10)
            assert "installed a snapshot" not in cluster.log(3).read_text()
            peaks.append(cluster.peak_mib(3))
            print(f"a backlog of {mib} MiB: {peaks[-1]} MiB of memory")
    assert peaks[1] <= 1.5 * peaks[0]


def smallest():
    """A small store runs in the least memory that a node accepts, also on a follower that catches up in either way."""
    with machines(4096 * MIB, 64 * MIB) as cluster:
        load(cluster, 10_000, 100)
        for name, leave in [("the log", lambda: cluster.stop(2)), ("a snapshot", lambda: wiped_member(cluster))]:
            leave()
            churn(cluster, 200)
            expect_keys(cluster, 10_000)
            assert ("installed a snapshot" in cluster.log(2).read_text()) == (name == "a snapshot")
            print(f"in 64 MiB, after catching up from {name}: {[cluster.peak_mib(it) for it in cluster.names]} MiB")


# A value of 66,000 bytes takes a page of 128 KiB, which is the worst case.
CASES = {
    "small": lambda: operate(1_000_000, 100),
    "large": lambda: operate(5000, 66_000),
    "backlog": backlog,
    "smallest": smallest,
}


@pytest.mark.parametrize("case", CASES)
def test_the_prescribed_machines_suffice(case):
    CASES[case]()
