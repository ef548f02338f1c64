"""A program for another processor joins two native members, and each program opens the other's data directory.

Usage: mixed.py NATIVE FOREIGN
"""

import contextlib
import json
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

from launcher import Launcher

NATIVE, FOREIGN = sys.argv[1:]
written = {}


def request(url, method="GET", value=None):
    body = None if value is None else json.dumps(value).encode()
    with urllib.request.urlopen(urllib.request.Request(url, body, method=method), timeout=30) as response:
        return json.load(response)


def write_and_compare(cluster):
    """Long values are compressed, and the checksums have code for each processor."""
    urls = [cluster.urls[node] for node in cluster.running]
    for url in urls:
        for repeats in (1, 100, 20_000):
            key = f"key-{len(written)}"
            written[key] = f"{key} ü " * repeats
            request(f"{url}/key/{key}?forward=true", "PUT", written[key])
    for url in urls:
        for key, value in written.items():
            assert request(f"{url}/key/{key}?consistency=linearizable")["value"] == value, (url, key)


def start(cluster, *programs):
    for node, program in enumerate(programs, 1):
        if node not in cluster.running:
            cluster.spawn(node, program)
    cluster.start()
    write_and_compare(cluster)


with tempfile.TemporaryDirectory() as place, contextlib.closing(Launcher(NATIVE, Path(place))) as cluster:
    start(cluster, NATIVE, NATIVE, NATIVE)
    cluster.stop(3)
    Path(place, "node-3").rename(Path(place, "retired"))
    start(cluster, NATIVE, NATIVE, FOREIGN)
    endpoint = f"--endpoint={cluster.urls[1]}"
    subprocess.run([FOREIGN, endpoint, "member", "list"], check=True)
    print("ok      it joins two native members")

    # All at once, so that no member can supply what another has failed to read. One has only its log.
    cluster.kill(1)
    assert (cluster.stop(2), cluster.stop(3)) == (0, 0)
    start(cluster, FOREIGN, FOREIGN, NATIVE)
    assert not [node for node in cluster.names if "corrupt" in cluster.log(node).read_text().lower()]
    print("ok      each opens the other's data")
