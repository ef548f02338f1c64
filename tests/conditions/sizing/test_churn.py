"""Ever-new keys come and go, and nobody compacts. The nodes' memory, disk and descriptors must level off."""

import base64
import http.client
import itertools
import json
import os
import random
import re
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from limits import SECONDS, machines
from test_sizing import KEY_BYTES, MIB, SEED, prescribed
from testkit import eventually

KEYS = int(os.environ.get("TEST_CHURN_KEYS", "5000000"))
# The keys of two rounds exist at a time, so that some of them outlive each compaction.
ROUND_KEYS = {"single": 250, "ttl": 250, "txn": 7500, "prefix": 8000, "lease": 8000}
MAX_LIVE_KEYS = 50_000
SURVIVOR_EVERY = 2000
TXN_KEYS = 125
BURST_KEYS, BURST_WRITERS = 1_500_000, 40
# A restart would hide a leak, so only one node crashes, and the others are measured.
MEASURED, CRASHING = (1, 2), 3
ROOT = {"Authorization": "Basic " + base64.b64encode(b"root:churn").decode()}


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def key_of(kind, number):
    return f"jobs/{kind}/{number:010}/".ljust(KEY_BYTES, "x")


def parts(items):
    return [items[first : first + TXN_KEYS] for first in range(0, len(items), TXN_KEYS)]


class Client:
    """Sends requests as root, on one connection for each thread, until they succeed."""

    def __init__(self, cluster):
        self.cluster, self.local = cluster, threading.local()

    def connect(self, node, address="127.0.0.1"):
        port = self.cluster.ports[node]
        return http.client.HTTPConnection("127.0.0.1", port, timeout=SECONDS, source_address=(address, 0))

    def ask(self, method, path, body=None, also=()):
        def attempt():
            if not hasattr(self.local, "link"):
                self.local.link = self.connect(MEASURED[0])
            try:
                self.local.link.request(method, path, None if body is None else json.dumps(body), ROOT)
                response = self.local.link.getresponse()
                reply = json.loads(response.read())
            except (OSError, http.client.HTTPException):
                self.local.link.close()
                self.check_running()
                return []
            assert response.status in (200, 429, 503, 504, *also), (path, reply)
            return [reply] if response.status in (200, *also) else []

        return eventually(attempt, SECONDS, path)[0]

    def write(self, method, path, body=None, also=()):
        return self.ask(method, f"{path}{'&' if '?' in path else '?'}forward=true", body, also)

    def check_running(self):
        for node in MEASURED:
            assert self.cluster.running[node].poll() is None, f"node {node} has ended"


class Jobs:
    """Creates the keys of one round after the other, and removes each in the way that its name says."""

    def __init__(self, client, pool):
        self.client, self.pool = client, pool
        self.numbers, self.survivors, self.created = itertools.count(), set(), 0

    def each(self, work, items):
        list(self.pool.map(work, items))

    def put(self, keys, **more):
        self.client.write("POST", "/v1/txn", {"then": [{"put": key, "value": 1, **more} for key in keys]})

    def create(self):
        """Returns the function that removes the keys again."""
        write = self.client.write
        numbers = {kind: list(itertools.islice(self.numbers, count)) for kind, count in ROUND_KEYS.items()}
        keys = {kind: [key_of(kind, number) for number in some] for kind, some in numbers.items()}
        lease = write("POST", "/v1/leases?ttl=3600s")["lease"]

        self.each(self.put, parts(keys["single"] + keys["txn"] + keys["prefix"]))
        self.each(lambda some: self.put(some, lease=lease), parts(keys["lease"]))
        # Half of these expire, and the others are deleted early, like sessions that log out.
        expiring, sessions = keys["ttl"][::2], keys["ttl"][1::2]
        self.each(lambda key: write("PUT", f"/key/{key}?ttl=2s", 1), expiring)
        self.each(lambda key: write("PUT", f"/key/{key}?ttl=24h", 1), sessions)
        self.created += sum(ROUND_KEYS.values())
        self.survivors.update(key_of("txn", number) for number in numbers["txn"] if number % SURVIVOR_EVERY == 0)

        def remove():
            self.each(lambda key: write("DELETE", f"/key/{key}", also=[404]), keys["single"] + sessions)
            ended = [{"delete": key} for key in keys["txn"] if key not in self.survivors]
            self.each(lambda some: write("POST", "/v1/txn", {"then": some}), parts(ended))
            for prefix in sorted({key.rsplit("/", 1)[0][:-3] for key in keys["prefix"]}):
                write("DELETE", f"/v1/keys?prefix={prefix}")
            write("DELETE", f"/v1/leases/{lease}", also=[404])

        return remove

    def list_survivors(self):
        """Every page but the first reads an earlier revision, and so visits the deleted keys, too."""
        found, query = [], "start=jobs/txn/&consistency=linearizable"
        while True:
            page = self.client.ask("GET", f"/v1/keys?end=jobs/txn0&keys_only=true&limit=5000&{query}", also=[410])
            if "keys" not in page:
                return self.list_survivors()
            found += [row["key"] for row in page["keys"]]
            if not page["more"]:
                assert self.survivors <= set(found), f"{self.survivors - set(found)} are lost"
                return len(found)
            query = f"revision={page['revision']}&start={found[-1]}%00"


def visit(client, number):
    """A new user logs in from a new address, watches a new key, writes one, and takes a new lock."""
    name, address = f"visitor-{number}", f"127.1.{number // 250 % 250}.{1 + number % 250}"
    # After a retry, the user exists already, or is gone.
    client.ask("POST", "/v3/auth/user/add", {"name": name, "password": name}, also=[400, 412])
    client.ask("POST", "/v3/auth/user/grant", {"user": name, "role": "root"})

    login, watch = (client.connect(MEASURED[number % 2], address) for _ in range(2))
    login.request("POST", "/v3/auth/authenticate", json.dumps({"name": name, "password": name}))
    # A change of the leader may refuse a single visitor.
    if token := json.loads(login.getresponse().read()).get("token"):
        request = {"create_request": {"key": encoded(f"locks/{name}/"), "range_end": encoded(f"locks/{name}0")}}
        watch.request("POST", "/v3/watch", json.dumps(request), {"Authorization": token})
        token = b"created" in watch.getresponse().readline() and token
    if token:
        # Each version stores the name of its author.
        login.request("PUT", f"/key/visits/{name}?ttl=2s&forward=true", "1", {"Authorization": token})
        token = json.loads(login.getresponse().read()).get("success")

    lease = client.write("POST", "/v1/leases?ttl=60s")["lease"]
    client.write("POST", f"/v1/locks/{name}?lease={lease}")
    client.write("DELETE", f"/v1/leases/{lease}", also=[404])
    client.ask("POST", "/v3/auth/user/delete", {"name": name}, also=[400, 412])
    login.close()
    watch.close()
    return bool(token)


def host_visitors(client, stopping):
    served = []
    while not stopping.wait(0.2):
        served.append(visit(client, len(served)))
    assert sum(served) > 0.9 * len(served), f"only {sum(served)} of {len(served)} visitors could watch and write"
    return f"{len(served)} visitors"


def crash_repeatedly(cluster, stopping):
    rng, crashes = random.Random(SEED), 0
    while not stopping.wait(rng.uniform(1, 20)):
        cluster.check_running()
        cluster.kill(CRASHING)
        cluster.start(SECONDS)
        crashes += 1
    assert crashes > 0
    return f"{crashes} crashes"


def usage(cluster, node):
    process = Path(f"/proc/{cluster.running[node].pid}")
    disk = os.statvfs(cluster.data(node))
    facts = cluster.ask(node, "GET", "/v1/facts", None, ROOT)[1]
    return {
        "memory": int(re.search(r"RssAnon:\s+(\d+)", (process / "status").read_text())[1]) << 10,
        "disk": (disk.f_blocks - disk.f_bfree) * disk.f_frsize,
        "descriptors": len(os.listdir(process / "fd")),
        # A page of a list may visit every version in the index.
        "versions": facts["keys"] + facts["oldVersions"],
        "keys": facts["keys"],
    }


def measure(cluster, jobs, peaks, stopping):
    """Keeps the peak of each resource in each third of the run."""
    while not stopping.wait(0.1):
        third = min(2, 3 * jobs.created // KEYS)
        for node in MEASURED:
            for resource, amount in usage(cluster, node).items():
                peaks[resource][third] = max(peaks[resource][third], amount)
    return f"{len(jobs.survivors)} survivors"


def enable_authentication(cluster):
    for path, body in [
        ("user/add", {"name": "root", "password": "churn"}),
        ("role/add", {"name": "root"}),
        ("user/grant", {"user": "root", "role": "root"}),
        ("enable", {}),
    ]:
        cluster.ask_until_done(MEASURED[0], "POST", f"/v3/auth/{path}", json.dumps(body))


def pass_keys(jobs, others):
    remove_earlier = jobs.create()
    while jobs.created < KEYS and not any(other.done() for other in others):
        remove = jobs.create()
        remove_earlier()
        remove_earlier = remove
        jobs.list_survivors()
    remove_earlier()


def check_peaks(peaks, survivors):
    # The survivors of one third may take what the guide prescribes for them.
    disk, memory = (more - less for more, less in zip(prescribed(survivors // 3, 1), prescribed(0, 1), strict=True))
    allowed = {"memory": memory, "disk": disk, "descriptors": 0, "versions": survivors // 3}
    for resource, extra in allowed.items():
        _, middle, last = peaks[resource]
        assert last - extra <= 1.1 * middle, f"the peak of {resource} has grown from {middle} to {last}"
    assert max(peaks["keys"]) <= MAX_LIVE_KEYS + survivors, peaks["keys"]


def churn(memory):
    # The guide counts the history as data.
    disk, _ = prescribed(1_000_000, 1)
    print(f"{KEYS} keys, {disk // MIB} MiB of disk, {memory // MIB} of memory, seed {SEED}")
    began, stopping, peaks = time.monotonic(), threading.Event(), defaultdict(lambda: [0, 0, 0])

    with machines(disk, memory) as cluster, ThreadPoolExecutor(3) as beside, ThreadPoolExecutor(8) as pool:
        enable_authentication(cluster)
        client = Client(cluster)
        jobs = Jobs(client, pool)
        others = [
            beside.submit(host_visitors, client, stopping),
            beside.submit(crash_repeatedly, cluster, stopping),
            beside.submit(measure, cluster, jobs, peaks, stopping),
        ]
        try:
            pass_keys(jobs, others)
        finally:
            stopping.set()
        print(f"  {time.monotonic() - began:.0f} s, " + ", ".join(other.result() for other in others))

        for resource, thirds in peaks.items():
            is_size = resource in ("memory", "disk")
            print(f"  peaks of {resource}:", *(f"{peak / MIB:.1f} MiB" if is_size else peak for peak in thirds))
        cluster.check_running()
        assert jobs.list_survivors() == len(jobs.survivors)
        assert any("old versions take" in cluster.log(node).read_text() for node in cluster.names)
        check_peaks(peaks, len(jobs.survivors))


def burst(memory):
    """A batch job writes and deletes as fast as it can, which is faster than a compaction at its usual pace."""
    with machines(prescribed(1_000_000, 1)[0], memory) as cluster, ThreadPoolExecutor(BURST_WRITERS) as pool:
        enable_authentication(cluster)
        jobs = Jobs(Client(cluster), pool)

        def pass_batch(batch):
            for some in parts([key_of(batch, number) for number in range(2 * TXN_KEYS)]):
                jobs.put(some)
            jobs.client.write("DELETE", f"/v1/keys?prefix=jobs/{batch}/")

        began = time.monotonic()
        jobs.each(pass_batch, range(BURST_KEYS // (2 * TXN_KEYS)))
        cluster.check_running()
        peaks = [cluster.peak_mib(node) for node in cluster.names]
        print(f"  a burst of {BURST_KEYS} keys: {time.monotonic() - began:.0f} s, peaks of resident MiB: {peaks}")


CASES = {"prescribed": prescribed(MAX_LIVE_KEYS, 1)[1], "128": 128 * MIB}


@pytest.mark.parametrize("load", [churn, burst])
@pytest.mark.parametrize("memory", CASES)
def test_ever_new_keys_fit(memory, load):
    load(CASES[memory])
