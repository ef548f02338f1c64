"""Calls arrive at a fixed rate while the leader is killed or frozen, all nodes are silent, and the quorum is lost.

The client has TLS, a login and 1,024 descriptors, and holds a lock. Its even calls are linearizable reads, and each odd
one increments a key of its own. With every tenth call, it also makes a local read. It ends with its input, and prints
these lines, in which TIME is Unix time:

    began TIME
    lost TIME
    ok|unknown|failed TIME NUMBER [ERROR]
    local-ok|local-failed TIME NUMBER [ERROR]
"""

import contextlib
import json
import os
import signal
import ssl
import subprocess
import sys
import threading
import time
import urllib.request
from dataclasses import dataclass, field
from pathlib import Path

import bellwether
from launcher import Launcher
from testkit import DEADLINE_SECONDS, TARGET, eventually

RATES = {"asyncio": 500, "threads": 200, "rust": 2000}
DESCRIPTORS = 1024
# The least time after each fault.
CALM_SECONDS = 10
# A call that takes longer is slow. An ordinary one takes a few milliseconds.
SLOW_SECONDS = 0.5
FROZEN_SECONDS = 5
SILENT_SECONDS = 15
# Longer than the clients' timeouts, so that their backlog of writes reaches its full size.
QUORUM_LOSS_SECONDS = 15


@dataclass
class Call:
    number: int
    due_at: float
    ended_at: float
    outcome: str
    error: str


@dataclass
class Fault:
    began_at: float
    recovered_at: float
    """When a majority had a leader again."""

    def overlaps(self, call: Call) -> bool:
        return call.ended_at >= self.began_at and call.due_at <= self.recovered_at


@dataclass
class History:
    faults: dict[str, Fault] = field(default_factory=dict)
    calls: list[Call] = field(default_factory=list)
    local_reads: list[Call] = field(default_factory=list)
    most_descriptors: int = 0
    lock_lost_at: float = float("inf")
    counts: dict[int, int] = field(default_factory=dict)
    """How often the increment with each number was applied."""

    def avoidable_errors(self) -> list[str]:
        """Those of the calls during which a majority answered all the time, or any node for a local read."""
        silence, loss = self.faults["silent"], self.faults["quorum lost"]
        calls = [call for call in self.calls if not loss.overlaps(call)] + self.local_reads
        return [call.error for call in calls if call.outcome != "ok" and not silence.overlaps(call)]

    def slowest_local_read(self) -> float:
        """The seconds of the slowest one that was due while two nodes were down."""
        began_at = self.faults["quorum lost"].began_at
        reads = [read for read in self.local_reads if began_at < read.due_at < began_at + QUORUM_LOSS_SECONDS]
        return max(read.ended_at - read.due_at for read in reads)


class Cluster:
    def __init__(self, directory):
        program = os.environ["BELLWETHER"]
        subprocess.run([program, "certs", "."], cwd=directory, check=True, capture_output=True)
        flags = """--listen 127.0.0.1 --cert-file {name}.crt --key-file {name}.key --peer-trusted-ca-file peer-ca.crt
            --peer-cert-file {name}.peer.crt --peer-key-file {name}.peer.key"""
        self.nodes = Launcher(program, directory, *flags.split(), scheme="https")
        self.endpoints = ",".join(self.nodes.urls.values())
        self.cacert = directory / "ca.crt"
        self.tls = ssl.create_default_context(cafile=self.cacert)
        self.tls.verify_flags &= ~ssl.VERIFY_X509_STRICT

    def start(self):
        self.nodes.start(tls=self.tls)
        command = [self.nodes.program, "auth", "enable", "--endpoint", self.endpoints, "--cacert", self.cacert]
        subprocess.run(command, input=b"secret", check=True, capture_output=True)

    def leader(self, but=None):
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls)
        )

        def leads(node):
            with opener.open(f"{self.nodes.urls[node]}/status?limit=0", timeout=DEADLINE_SECONDS) as response:
                return json.load(response)["role"] == "leader"

        return eventually(lambda: next(filter(leads, self.nodes.names.keys() - {but}), None), ignoring=(OSError,))

    def kill_leader(self):
        leader, began_at = self.leader(), time.time()
        self.nodes.kill(leader)
        self.leader(but=leader)
        fault = Fault(began_at, time.time())
        time.sleep(FROZEN_SECONDS)
        self.nodes.start(tls=self.tls)
        return fault

    def freeze_leader(self):
        leader, began_at = self.leader(), time.time()
        self.nodes.running[leader].send_signal(signal.SIGSTOP)
        self.leader(but=leader)
        fault = Fault(began_at, time.time())
        time.sleep(FROZEN_SECONDS)
        self.nodes.running[leader].send_signal(signal.SIGCONT)
        return fault

    def silence_all(self):
        began_at = time.time()
        for node in self.nodes.running.values():
            node.send_signal(signal.SIGSTOP)
        time.sleep(SILENT_SECONDS)
        for node in self.nodes.running.values():
            node.send_signal(signal.SIGCONT)
        self.leader()
        return Fault(began_at, time.time())

    def lose_quorum(self) -> Fault:
        leader, began_at = self.leader(), time.time()
        victims = [leader, min(self.nodes.names.keys() - {leader})]
        for node in victims:
            self.nodes.kill(node)
        time.sleep(QUORUM_LOSS_SECONDS)
        for node in victims:
            self.nodes.spawn(node)
        self.leader()
        return Fault(began_at, time.time())


FAULTS = {
    "killed": Cluster.kill_leader,
    "frozen": Cluster.freeze_leader,
    "silent": Cluster.silence_all,
    "quorum lost": Cluster.lose_quorum,
}


def count_descriptors(client: subprocess.Popen[bytes], history: History) -> None:
    """During an outage, calls fail anyway, so their errors would not show that the client has run out."""
    with contextlib.suppress(OSError):
        while client.returncode is None:
            history.most_descriptors = max(history.most_descriptors, len(os.listdir(f"/proc/{client.pid}/fd")))
            time.sleep(0.1)


def play(form: str, directory: Path) -> History:
    cluster, history, output = Cluster(directory), History(), directory / "output"
    program = [sys.executable, Path(__file__).with_name("callers.py"), form]
    if form == "rust":
        build = "cargo build --locked --release --package bellwether-client --example traffic"
        subprocess.run(build.split(), check=True)
        program = [TARGET / "release/examples/traffic"]
    command = ["sh", "-c", f'ulimit -n {DESCRIPTORS} && exec "$@"', "-", *program, cluster.endpoints, str(RATES[form])]

    with contextlib.closing(cluster.nodes), output.open("w") as file:
        cluster.start()
        with subprocess.Popen(command, cwd=directory, stdin=subprocess.PIPE, stdout=file) as client:
            try:
                threading.Thread(target=count_descriptors, args=[client, history], daemon=True).start()
                eventually(output.read_text, what="the client begins")
                time.sleep(CALM_SECONDS / 2)
                for name, inject in FAULTS.items():
                    history.faults[name] = inject(cluster)
                    time.sleep(CALM_SECONDS)
                    # Otherwise the backlog of this fault would count against the next one.
                    eventually(lambda: has_caught_up(output, RATES[form]), what="the client has caught up")
                client.communicate(timeout=DEADLINE_SECONDS)
                assert client.returncode == 0
            finally:
                client.kill()

        with bellwether.Client(cluster.endpoints, cacert=cluster.cacert, user="root", password="secret") as operator:
            history.counts = {int(key.removeprefix("count/")): it for key, it in operator.list("count/").items()}

    read_output(output, RATES[form], history)
    return history


def has_caught_up(output: Path, rate: int) -> bool:
    """Whether the last call that succeeded was not slow."""
    first, *lines, _unfinished = output.read_text().split("\n")
    _, ended_at, number = next(line for line in reversed(lines) if line.startswith("ok ")).split()
    due_at = float(first.removeprefix("began ")) + int(number) / rate
    return float(ended_at) - due_at <= SLOW_SECONDS


def read_output(output, rate, history):
    first, *lines = output.read_text().splitlines()
    began_at = float(first.removeprefix("began "))
    for word, at, *rest in map(str.split, lines):
        if word == "lost":
            history.lock_lost_at = float(at)
        else:
            number, outcome = int(rest[0]), word.removeprefix("local-")
            calls = history.calls if outcome == word else history.local_reads
            calls.append(Call(number, began_at + number / rate, float(at), outcome, " ".join(rest[1:])))
