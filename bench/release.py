#!/usr/bin/env python3
"""Measures a release on three nodes: beside etcd, its effect on other writes, and its growth with the number of keys.

Usage: bench/release.py PROGRAM ETCD [ROUNDS]

It needs grpcio and aetcd, which the packages of the tests include:

    bash -c 'source tests/testkit/prelude.sh && use_python release &&
        bench/release.py target/release/bellwether "$(tests/etcd/programs/fetch)/etcd"'

etcd gets the same puts in transactions of 128, which is its default limit, one after the other. As programs, both
clients have an open connection to the leader. They encode their requests before the clock starts, and decode the
responses after it stops. As commands, one `bellwether apply` is compared with an `etcdctl txn` for each transaction.
The machine's speed drifts, so whatever is compared takes turns.
"""

import contextlib
import http.client
import itertools
import json
import pathlib
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, TypeVar

import grpc  # type: ignore[import-not-found, import-untyped, unused-ignore]
from aetcd import rpc  # type: ignore[import-not-found, import-untyped, unused-ignore]

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "tests/testkit/python"))
from launcher import Launcher
from testkit import DEADLINE_SECONDS, eventually, free_ports

T = TypeVar("T")
Document = dict[str, dict[str, str]]

FEW_KEYS, KEYS = 500, 5000
KEYS_PER_SERVICE = 50
# With their names, 5,000 keys then have 1 MiB.
VALUE_LENGTH = 174
PUTS_PER_TXN = 128
ROUNDS = 21
# Followers apply a write after its response, which must not count for the next measurement.
SETTLE_SECONDS = 0.2

VERSIONS = itertools.count()


def timed(work: Callable[[], T]) -> tuple[float, T]:
    """The milliseconds that it takes, and its result."""
    began = time.perf_counter()
    result = work()
    return 1000 * (time.perf_counter() - began), result


def timed_at_rest(work: Callable[[], T]) -> tuple[float, T]:
    time.sleep(SETTLE_SECONDS)
    return timed(work)


def folder_of(keys: int) -> str:
    return f"config/{keys}/"


def next_document(keys: int) -> Document:
    """Every value differs from those of all earlier documents."""
    version = next(VERSIONS)
    document: Document = defaultdict(dict)
    for number in range(keys):
        service, setting = divmod(number, KEYS_PER_SERVICE)
        document[f"service{service:03}"][f"setting{setting:03}"] = f"{version}-{number}-".ljust(VALUE_LENGTH, "x")
    return document


class Http:
    """One connection to a node."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=DEADLINE_SECONDS)

    def send(self, method: str, path: str, body: bytes | None = None) -> bytes:
        self.connection.request(method, path, body)
        response = self.connection.getresponse()
        content = response.read()
        assert response.status == 200, f"{method} {path}: {response.status} {content[:300]!r}"
        return content

    def status(self) -> dict[str, Any]:
        return dict(json.loads(self.send("GET", "/status")))


class Etcd(Launcher):
    """Three members with etcd's default settings."""

    def __init__(self, program: str, directory: pathlib.Path) -> None:
        super().__init__(program, directory, names=["etcd-1", "etcd-2", "etcd-3"])
        self.peers = {node: f"http://127.0.0.1:{port}" for node, port in enumerate(free_ports(3), 1)}

    def arguments(self, node: int) -> list[str]:
        return [
            f"--name={self.names[node]}",
            f"--listen-client-urls={self.urls[node]}",
            f"--advertise-client-urls={self.urls[node]}",
            f"--listen-peer-urls={self.peers[node]}",
            f"--initial-advertise-peer-urls={self.peers[node]}",
            "--initial-cluster=" + ",".join(f"{self.names[other]}={url}" for other, url in self.peers.items()),
        ]

    def leader_address(self) -> str | None:
        addresses = [url.removeprefix("http://") for url in self.urls.values()]
        return next((at for at in addresses if (it := etcd_status(at)).leader == it.header.member_id), None)


def open_channel(address: str) -> Any:
    return grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])


def etcd_status(address: str) -> Any:
    with open_channel(address) as channel:
        return rpc.MaintenanceStub(channel).Status(rpc.StatusRequest(), timeout=DEADLINE_SECONDS)


def run(command: list[str], given: str = "") -> str:
    done = subprocess.run(command, input=given, capture_output=True, text=True, check=False, timeout=DEADLINE_SECONDS)
    assert done.returncode == 0, f"{command}: {done.stderr}"
    return done.stdout


def command_ms(program: str, leader: Http, *words: str, writes: int = 0) -> float:
    """The time of the whole process."""
    before = leader.status()["revision"]
    milliseconds, _ = timed_at_rest(partial(run, [program, words[0], f"--endpoint={leader.url}", *words[1:]]))
    assert leader.status()["revision"] == before + writes, f"{words} must write {writes} revisions"
    return milliseconds


def release_ms(leader: Http, keys: int) -> float:
    body = json.dumps(next_document(keys)).encode()
    milliseconds, reply = timed_at_rest(partial(leader.send, "PUT", f"/v1/tree/{folder_of(keys)}", body))
    assert len(json.loads(reply)["changes"]) == keys
    return milliseconds


def apply_ms(nodes: Launcher, leader: Http, keys: int, flag: str = "--yes", writes: int = 1) -> float:
    file = nodes.directory / "release.json"
    file.write_text(json.dumps(next_document(keys)))
    return command_ms(nodes.program, leader, "apply", str(file), "--into", folder_of(keys), flag, writes=writes)


def next_transactions() -> list[list[tuple[str, str]]]:
    """The keys and values of the next document."""
    puts = [
        (f"{folder_of(KEYS)}{service}/{name}", json.dumps(value))
        for service, settings in next_document(KEYS).items()
        for name, value in settings.items()
    ]
    return [puts[first : first + PUTS_PER_TXN] for first in range(0, KEYS, PUTS_PER_TXN)]


def grpc_ms(channel: Any) -> float:
    def encoded(puts: list[tuple[str, str]]) -> Any:
        success = [{"request_put": {"key": key.encode(), "value": value.encode()}} for key, value in puts]
        return rpc.TxnRequest(success=success).SerializeToString()

    requests = list(map(encoded, next_transactions()))
    txn = channel.unary_unary("/etcdserverpb.KV/Txn")
    milliseconds, replies = timed_at_rest(lambda: [txn(request, timeout=DEADLINE_SECONDS) for request in requests])
    assert sum(len(rpc.TxnResponse.FromString(reply).responses) for reply in replies) == KEYS
    return milliseconds


def etcdctl_ms(etcd: Etcd, address: str) -> float:
    command = [str(pathlib.Path(etcd.program).with_name("etcdctl")), f"--endpoints={address}", "txn"]
    # An empty line ends the conditions, the puts, and the requests for a failure.
    lines = [[f"put {key} {json.dumps(value)}\n" for key, value in puts] for puts in next_transactions()]
    scripts = ["".join(["\n", *puts, "\n\n"]) for puts in lines]
    milliseconds, printed = timed_at_rest(lambda: [run(command, script) for script in scripts])
    assert "".join(printed).split().count("OK") == KEYS
    return milliseconds


def compare_with_etcd(nodes: Launcher, leader: Http, etcd: Etcd, rounds: int) -> None:
    address = eventually(etcd.leader_address)
    with open_channel(address) as channel:
        ways = {
            "PUT /v1/tree": partial(release_ms, leader, KEYS),
            "etcd through gRPC": partial(grpc_ms, channel),
            "bellwether apply": partial(apply_ms, nodes, leader, KEYS),
            "etcdctl txn": partial(etcdctl_ms, etcd, address),
        }
        # The first round creates the keys.
        _, *turns = [{name: way() for name, way in ways.items()} for _ in range(rounds + 1)]

    print(f"{KEYS} changed keys beside etcd {etcd_status(address).version}, medians of {rounds} rounds:")
    for name in ways:
        print(f"  {name}: {statistics.median(turn[name] for turn in turns):.1f} ms")


def longest_put_ms(url: str, work: Callable[[], object]) -> float:
    """The longest wait of another client, which sends one small write after the other during the work."""
    other, is_over = Http(url), threading.Event()

    def put_until_over() -> float:
        longest = 0.0
        while not is_over.is_set():
            longest = max(longest, timed(partial(other.send, "PUT", "/key/probe", b"1"))[0])
        return longest

    with contextlib.closing(other.connection), ThreadPoolExecutor(1) as pool:
        other.status()
        puts = pool.submit(put_until_over)
        try:
            work()
            # The followers may be busy with it for longer, and a write needs one of them.
            time.sleep(SETTLE_SECONDS)
        finally:
            is_over.set()
        return puts.result()


def measure_other_writes(leader: Http, rounds: int) -> None:
    beside, alone = [], []
    for _ in range(rounds):
        # Encoding and decoding would hold Python's lock, and so delay the other client.
        body = json.dumps(next_document(KEYS)).encode()
        release = partial(leader.send, "PUT", f"/v1/tree/{folder_of(KEYS)}", body)
        milliseconds, longest = timed_at_rest(partial(longest_put_ms, leader.url, release))
        beside.append(longest)
        alone.append(longest_put_ms(leader.url, partial(time.sleep, max(milliseconds / 1000 - SETTLE_SECONDS, 0))))

    print("the longest wait of another client's small writes:")
    for title, waits in [("during a release", beside), ("for the same time without one", alone)]:
        print(f"  {title}: {max(waits):.1f} ms in all rounds, {statistics.median(waits):.1f} ms in the median round")


def each_operation_ms(nodes: Launcher, leader: Http, keys: int) -> dict[str, float]:
    """One round."""
    folder, ours_ms = folder_of(keys), partial(command_ms, nodes.program, leader)
    times = {"PUT /v1/tree": release_ms(leader, keys)}
    times["GET /v1/tree"], released = timed_at_rest(partial(leader.send, "GET", f"/v1/tree/{folder}"))
    assert sum(map(len, json.loads(released).values())) == keys

    times["apply --dry-run"] = apply_ms(nodes, leader, keys, "--dry-run", writes=0)
    times["apply"] = apply_ms(nodes, leader, keys)
    times["run -- true"] = ours_ms("run", folder, "--", "true")
    only = f"--only={leader.status()['revision']}"
    times["revert --only"] = ours_ms("revert", "--prefix", folder, only, "--yes", writes=1)
    assert leader.send("GET", f"/v1/tree/{folder}") == released
    return times


def measure_growth(nodes: Launcher, leader: Http, rounds: int) -> None:
    measure = partial(each_operation_ms, nodes, leader)
    # The first round creates the smaller folder.
    _, *turns = [(measure(FEW_KEYS), measure(KEYS)) for _ in range(rounds + 1)]
    print(f"medians for {FEW_KEYS} and {KEYS} keys:")
    for name in turns[0][0]:
        few, many = (statistics.median(times[name] for times in side) for side in zip(*turns, strict=True))
        print(f"  {name}: {few:.1f} ms and {many:.1f} ms, ratio {many / few:.1f}")


def main() -> None:
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    rounds = int(sys.argv[3]) if sys.argv[3:] else ROUNDS
    with tempfile.TemporaryDirectory() as directory:
        place = pathlib.Path(directory)
        with contextlib.closing(Launcher(sys.argv[1], place, "--advertise-url={url}")) as nodes:
            with contextlib.closing(Etcd(sys.argv[2], place)) as etcd:
                nodes.start()
                etcd.start()
                clients = [Http(url) for url in nodes.urls.values()]
                leader = eventually(lambda: next((it for it in clients if it.status()["role"] == "leader"), None))
                compare_with_etcd(nodes, leader, etcd, rounds)
            measure_other_writes(leader, rounds)
            measure_growth(nodes, leader, rounds)
            nodes.check_running()


if __name__ == "__main__":
    main()
