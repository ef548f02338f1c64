"""Measures failover, latency, stability, the leader's place and the replacement of a member at several round trips."""

import argparse
import contextlib
import os
import statistics
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from clusters import Bellwether, Etcd
from families import families
from hosts import MTU
from placement import jitter, placement
from testkit import eventually

CLIENTS = 16
missed = []


def report(round_trip_ms, text, is_met):
    line = f"{round_trip_ms:>4} ms  {text}"
    print(("ok      " if is_met else "MISSED  ") + line, flush=True)
    if not is_met:
        missed.append(line)


def time_to_commit(cluster, nodes, limit=30):
    """Starts a write every 25 ms, so that one which waits for a lost leader does not hide the next leader."""
    began, done = time.monotonic(), threading.Event()

    def write(i):
        if cluster.client(i).put():
            done.set()

    turn = 0
    while not done.is_set() and time.monotonic() < began + limit:
        threading.Thread(target=write, args=(nodes[turn % len(nodes)],), daemon=True).start()
        turn += 1
        done.wait(0.025)
    return time.monotonic() - began


def failover(arguments, round_trip_ms):
    medians = []
    for kind in (Bellwether, Etcd):
        with kind(round_trip_ms) as cluster:
            times = []
            for _ in range(5):
                cluster.settled_leader()
                # Writes from the last round may still wait.
                time.sleep(3)
                leader = cluster.settled_leader()
                cluster.hosts.drop_larger_than(leader, 0)
                times.append(time_to_commit(cluster, [i for i in range(3) if i != leader]))
                cluster.hosts.drop_larger_than(leader, MTU)
            medians.append((statistics.median(times), max(times)))
    ours, theirs = medians
    text = "failover {:.2f} s (longest {:.2f}), etcd {:.2f} s ({:.2f})".format(*ours, *theirs)
    # Only on the longest link does a needless round trip stand out from the random wait of the election.
    is_direct = round_trip_ms < 300 or ours[0] <= 0.7 + 4.5 * round_trip_ms / 1000
    report(round_trip_ms, text, ours[0] <= theirs[0] and is_direct)


def load(cluster, nodes, operation, seconds, pause=0.0):
    """Returns the time of each request in milliseconds, and the number of failures."""
    times, failures, end = [], [], time.monotonic() + seconds

    def client(number):
        call = getattr(cluster.client(nodes[number % len(nodes)]), operation(number))
        # Clients that start together would stay in one batch, and never wait for another.
        time.sleep(number * 0.019)
        while (began := time.monotonic()) < end:
            (times if call() else failures).append((time.monotonic() - began) * 1000)
            time.sleep(pause)

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(client, range(CLIENTS)))
    return times, len(failures)


def latency(arguments, round_trip_ms):
    medians = []
    for kind in (Bellwether, Etcd):
        with kind(round_trip_ms) as cluster:
            leader = cluster.settled_leader()
            runs = [(leader, "put")] + [((leader + i) % 3, "get") for i in range(3)]
            runs = [load(cluster, [node], lambda _, name=name: name, 4)[0] for node, name in runs]
            medians.append([statistics.median(times) for times in runs])
    text = "write {:.1f} ms, read {:.1f}, {:.1f}, {:.1f}; etcd: write {:.1f} ms, read {:.1f}, {:.1f}, {:.1f}"
    is_met = round_trip_ms < 40 or max(medians[0]) <= 1.2 * round_trip_ms
    report(round_trip_ms, text.format(*medians[0], *medians[1]), is_met)


def stability(arguments):
    """All round trips at once, because this mostly waits."""

    def watch(round_trip_ms, cluster):
        cluster.hosts.jitter.value = 0.2
        cluster.settled_leader()
        before = cluster.terms()
        times, failures = load(cluster, range(3), lambda number: ("put", "get")[number % 2], arguments.seconds, 0.04)
        text = f"{arguments.seconds} s with 20% jitter: {len(times)} requests, {failures} failed"
        after = cluster.terms()
        report(round_trip_ms, f"{text}, terms {before[0]} to {after[0]}", before == after and not failures)

    with contextlib.ExitStack() as stack, ThreadPoolExecutor(len(arguments.round_trips)) as pool:
        clusters = [stack.enter_context(Bellwether(round_trip_ms)) for round_trip_ms in arguments.round_trips]
        list(pool.map(watch, arguments.round_trips, clusters))


def wipe(arguments, round_trip_ms):
    """A scale model of a large, busy cluster: the writes push everything out of the log during one transfer."""
    megabytes, rate = arguments.megabytes, arguments.rate * 1e6
    with Bellwether(round_trip_ms, "--log-keep-entries=100", "--snapshot-every-entries=200") as cluster:
        leader = cluster.settled_leader()

        def put(key, size):
            eventually(lambda: cluster.client(leader).put(key.encode(), os.urandom(size)), 60, "a write")

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda i: put(f"large/{i}", 100_000), range(megabytes * 10)))
        # Enough small entries for a snapshot of all that.
        load(cluster, [leader], lambda _: "put", 2 + round_trip_ms / 25, 0.004)
        cluster.hosts.limit(rate)

        wiped, terms, results, done = (leader + 1) % 3, cluster.terms(), [], threading.Event()

        def write(size, pause):
            while not done.wait(pause):
                results.append(cluster.client(leader).put(b"during", os.urandom(size)))

        with ThreadPoolExecutor() as pool:
            began = time.monotonic()
            cluster.wipe(wiped)
            for size, pause in [(256, 0.2)] * 4 + [(1_000_000, 10)]:
                pool.submit(write, size, pause)
            try:
                eventually(
                    lambda: cluster.is_ready(wiped), 4 * megabytes * 1e6 / rate + 30, "the wiped member is ready"
                )
            finally:
                took = time.monotonic() - began
                done.set()

        ratio, snapshots = took / (megabytes * 1e6 / rate), cluster.log(leader).read_text().count("sending a snapshot")
        text = (
            f"a wiped member gets {megabytes} MB at {arguments.rate} MB/s: ready after {took:.1f} s, {ratio:.2f} times"
        )
        text += f" the transfer time, {snapshots} snapshots, {results.count(False)} of {len(results)} writes failed"
        report(round_trip_ms, text, ratio <= 1.5 and snapshots == 1 and all(results) and terms == cluster.terms())


def black_hole(arguments, round_trip_ms):
    with Bellwether(round_trip_ms) as cluster:
        leader = cluster.settled_leader()
        time.sleep(2)
        cluster.hosts.drop_larger_than(leader, 1200)
        cluster.client(leader, 0.1).put(b"large", os.urandom(20_000))
        took = time_to_commit(cluster, [i for i in range(3) if i != leader])
        report(round_trip_ms, f"the leader's large packets are dropped: commits again after {took:.1f} s", took < 30)


def main():
    steps = {"failover": failover, "latency": latency, "wipe": wipe, "black-hole": black_hole}
    # These have their own round trips.
    whole_steps = {
        "families": lambda _: families(report),
        "stability": stability,
        "placement": lambda _: placement(report),
        "jitter": lambda arguments: jitter(report, 2 * arguments.seconds),
    }
    parser = argparse.ArgumentParser(prog="tests/conditions/network/run", description=__doc__)
    parser.add_argument("--steps", nargs="+", choices=steps | whole_steps, default=[*steps, *whole_steps])
    parser.add_argument("--round-trips", nargs="+", type=int, default=[1, 40, 150, 300], metavar="MS")
    parser.add_argument("--seconds", type=int, default=300, help="the time of the step stability, and half of jitter")
    parser.add_argument("--megabytes", type=int, default=150, help="the data of the step wipe")
    parser.add_argument("--rate", type=float, default=2.5, help="the bandwidth of the step wipe, in MB/s")
    arguments = parser.parse_args()
    for step in arguments.steps:
        if step in whole_steps:
            whole_steps[step](arguments)
            continue
        for round_trip_ms in arguments.round_trips:
            steps[step](arguments, round_trip_ms)
    print(f"network: {len(missed)} goals missed")
    sys.exit(bool(missed))


if __name__ == "__main__":
    main()
