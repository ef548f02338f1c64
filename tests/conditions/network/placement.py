"""Five nodes in three regions, of which the far one has the lowest name. The clients are in the main region."""

import itertools
import statistics
import threading
import time

from clusters import Bellwether, encoded
from hosts import MTU
from testkit import eventually

REGIONS = ["far", "main", "main", "second", "second"]
ROUND_TRIPS_MS = [[0.3 if a == b else 160 if "far" in (a, b) else 20 for b in REGIONS] for a in REGIONS]
MAIN = [i for i, region in enumerate(REGIONS) if region == "main"]
WITHIN_SECONDS = 30
ROUNDS = 5


class Writer(threading.Thread):
    """Writes a new key every 50 ms through the nodes of the second region, which no fault strikes."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.clients = [cluster.client(i) for i, region in enumerate(REGIONS) if region == "second"]
        self.acknowledged, self.failures, self.done = [], 0, threading.Event()
        self.start()

    def run(self):
        for number, client in enumerate(itertools.cycle(self.clients)):
            key = f"written/{number}".encode()
            if client.put(key, b"1"):
                self.acknowledged.append(key)
            else:
                self.failures += 1
            if self.done.wait(0.05):
                return

    def lost(self):
        self.done.set()
        self.join()
        everything = {"key": encoded(b"written/"), "range_end": encoded(b"written0"), "keys_only": True}
        found = {row["key"] for row in self.clients[0].call("/v3/kv/range", everything)["kvs"]}
        return [key for key in self.acknowledged if encoded(key) not in found]


def leader_among(cluster, nodes):
    statuses = {i: cluster.client(i, 1).call("/status?limit=0") or {} for i in nodes}
    return [i for i, status in statuses.items() if status.get("role") == "leader"]


def latency_ms(cluster, node):
    client, times = cluster.client(node), []
    for _ in range(40):
        began = time.monotonic()
        eventually(client.put, 10, "a write")
        times.append((time.monotonic() - began) * 1000)
    return statistics.median(times)


def recovery(cluster, began, down=None):
    """Returns the seconds until a node of the main region leads, and the latency of a write there."""
    nodes = [i for i in MAIN if i != down]
    while not (leaders := leader_among(cluster, nodes)) and time.monotonic() < began + WITHIN_SECONDS:
        time.sleep(0.05)
    return time.monotonic() - began, latency_ms(cluster, (leaders or nodes)[0])


def fail_leader(cluster, fault):
    leader = cluster.settled_leader()
    process, began = cluster.running[leader], time.monotonic()
    if fault == "cut":
        cluster.hosts.drop_larger_than(leader, 0)
    else:
        (process.kill if fault == "kill" else process.terminate)()
        process.wait()
    result = recovery(cluster, began, leader)

    if fault == "cut":
        cluster.hosts.drop_larger_than(leader, MTU)
    else:
        cluster.spawn(leader)
    return result


def placement(report):
    with Bellwether(ROUND_TRIPS_MS) as cluster:
        began = time.monotonic()
        cluster.settled_leader()
        writer = Writer(cluster)
        results = {"start": [recovery(cluster, began)]}
        report(160, f"placement: {writer.failures} writes failed during the first move", writer.failures == 0)
        for fault in ("graceful restart", "kill", "cut"):
            results[fault] = [fail_leader(cluster, fault) for _ in range(ROUNDS)]

        # The best possible latency is that at a leader which an operator has put into the main region.
        leader = cluster.client(cluster.settled_leader())
        eventually(lambda: leader.call(f"/v1/leader?to=node-{MAIN[0] + 1}", {}), 10, "the operator's move")
        best = latency_ms(cluster, MAIN[0])
        for event, rounds in results.items():
            seconds, worst = map(max, zip(*rounds, strict=True))
            text = f"placement after a {event}: {worst:.1f} ms (best {best:.1f}) within {seconds:.1f} s"
            report(160, text, worst <= 1.2 * best and seconds < WITHIN_SECONDS)
        lost = writer.lost()
        report(160, f"placement: {len(lost)} of {len(writer.acknowledged)} acknowledged writes lost", not lost)


def jitter(report, seconds):
    with Bellwether(ROUND_TRIPS_MS) as cluster:
        cluster.hosts.jitter.value = 0.2
        cluster.settled_leader()
        eventually(lambda: leader_among(cluster, range(1, len(REGIONS))), WITHIN_SECONDS, "the far node hands over")
        cluster.settled_leader()
        before, writer = cluster.terms(), Writer(cluster)
        time.sleep(seconds)

        after, lost = cluster.terms(), writer.lost()
        text = f"three regions, {seconds} s with 20% jitter: terms {before[0]} to {after[0]}, {writer.failures} writes failed"
        report(160, text, before == after and not writer.failures and not lost)
