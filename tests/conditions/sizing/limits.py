"""Three nodes with default settings, each on an ext4 file system and in a control group of its own."""

import contextlib
import http.client
import json
import os
import re
import subprocess
import tempfile
from pathlib import Path

import pytest
from launcher import Launcher, tail
from testkit import eventually

CGROUPS = Path("/sys/fs/cgroup")
SECONDS = 300


class Machines(Launcher):
    def spawn(self, node, program=None, **variables):
        super().spawn(node, str(self.directory / f"limited-{node}"), **variables)

    def data(self, node):
        return self.directory / self.names[node]

    def ask(self, node, method, path, body=None, headers=None):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.ports[node], timeout=SECONDS)) as link:
            link.request(method, path, body, headers or {})
            response = link.getresponse()
            return response.status, json.loads(response.read())

    def ask_until_done(self, node, *request):
        def is_done():
            self.check_running()
            status, reply = self.ask(node, *request)
            assert status in (200, 429, 503, 504), reply
            return [reply] if status == 200 else []

        return eventually(is_done, SECONDS, request[1], ignoring=(OSError,))[0]

    def command(self, *arguments):
        endpoints = "--endpoint=" + ",".join(self.urls.values())
        done = subprocess.run([self.program, *arguments, endpoints], capture_output=True, text=True, check=False)
        return done.returncode, done.stdout + done.stderr

    def catch_up(self):
        self.start(SECONDS)
        for node in self.names:
            self.ask_until_done(node, "GET", "/v1/keys?limit=1&keys_only=true&consistency=linearizable")

    def peak_mib(self, node):
        return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{self.running[node].pid}/status").read_text())[1]) >> 10


def mount_disk(stack, at, size):
    image = at.with_suffix(".image")
    with image.open("wb") as file:
        file.truncate(size)
    at.mkdir()
    # A file takes the place of the reserved blocks, because root could use those.
    subprocess.run(["mkfs.ext4", "-q", "-b", "4096", "-m", "0", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, at], check=True)
    stack.callback(subprocess.run, ["umount", at], check=True)
    subprocess.run(["fallocate", "-l", str(size // 20), at / "lost+found" / "reserved"], check=True)


def limit_memory(stack, name, size):
    is_v1 = (CGROUPS / "memory").is_dir()
    group = (CGROUPS / "memory" if is_v1 else CGROUPS) / name
    group.mkdir()
    stack.callback(group.rmdir)
    (group / ("memory.limit_in_bytes" if is_v1 else "memory.max")).write_text(str(size))
    swap = group / ("memory.swappiness" if is_v1 else "memory.swap.max")
    if swap.exists():
        swap.write_text("0")
    return group


@contextlib.contextmanager
def machines(disk_bytes, memory_bytes, **options):
    """Without `disk_bytes`, the nodes use the disk of the test."""
    if disk_bytes and not Path("/dev/loop-control").exists():
        pytest.skip("there are no loop devices")
    controllers = CGROUPS / "cgroup.subtree_control"
    if not (os.access(CGROUPS / "memory", os.W_OK) or (controllers.exists() and "memory" in controllers.read_text())):
        pytest.skip("no control group can limit memory here")

    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sizing-")))
        cluster = Machines(os.environ["BELLWETHER"], directory, "--cluster-secret-file=secret", **options)
        for node in cluster.names:
            if disk_bytes:
                mount_disk(stack, cluster.data(node), disk_bytes)
            group = limit_memory(stack, f"{directory.name}-{node}", memory_bytes)
            script = directory / f"limited-{node}"
            script.write_text(f'#!/bin/sh\necho $$ >{group}/cgroup.procs && exec "{cluster.program}" "$@"\n')
            script.chmod(0o755)

        stack.callback(cluster.close)
        try:
            cluster.start()
            yield cluster
        except Exception:
            print(tail(*map(cluster.log, cluster.names)))
            raise
