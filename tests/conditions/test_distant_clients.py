"""A healthy cluster with TLS and a login on one host, and its clients on another."""

import contextlib
import os
import signal
import socket
import socketserver
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from hosts import Hosts, OnHosts, run
from testkit import eventually

SERVER, CLIENT = 0, 1
PORTS = [4001, 4002, 4003]
PROGRAMS = Path(os.environ["BELLWETHER"]).parent

PRELUDE = """
# shows TEXT COMMAND...: for a command that does not end by itself.
shows() { "${@:2}" > $$.out & until grep -q "$1" $$.out; do kill -0 $!; sleep 0.2; done; kill $!; }
"""
COMMANDS = [
    "bellwether get app/a; bellwether ls app/; bellwether history app/a",
    "bellwether put b 1; bellwether del b",
    "bellwether put c 1 --endpoint ${BELLWETHER_ENDPOINT##*,} --timeout 20s",
    "bellwether incr n; test $(bellwether get n) = 1",
    "bellwether txn --put t=1",
    "shows app/a bellwether watch --prefix app/ --initial",
    "bellwether put r/a 1; bellwether revert --prefix r/ --at 2 --yes",
    "bellwether export app/ > app.json; bellwether import app.json --prefix copy/",
    """echo '{{ get("app/a") }}' > a.j2; bellwether template a.j2""",
    "bellwether lock job -- true; bellwether lock --list",
    "bellwether elect chief --value 1 -- true",
    "bellwether register service/a 1 -- true",
    "bellwether lease grant --ttl 30s; bellwether lease list",
    "bellwether status --all-ready",
    "test $(bellwether status --endpoint ${BELLWETHER_ENDPOINT##*,} --output raw | wc -l) = 3",
    "bellwether doctor --output json > doctor.json || true; grep -q verdict doctor.json; ! grep 'in time' doctor.json",
    "bellwether top --output json; bellwether du; bellwether alarm list",
    "bellwether bench --clients 1 --keys 1 --duration 3s",
    "bellwether member list; bellwether upgrade status",
    "bellwether snapshot save backup.db",
    "bellwether snapshot save --follow saved & until bellwether get app/a --from saved; do sleep 1; done; kill $!",
    "bellwether auth status; bellwether user list; bellwether role add reader",
    "HOME=$PWD/$$; bellwether login; unset BELLWETHER_USER BELLWETHER_PASSWORD_FILE; bellwether put d 1",
]

BLOCKING = """
import bellwether, pathlib, time
with bellwether.Client(timeout=20) as kv, kv.lock("blocking"):
    pathlib.Path("blocking.holds").touch()
    count = 0
    while not pathlib.Path("over").exists():
        count += 1
        assert kv.increment("blocking") == count
        time.sleep(0.2)
"""
ASYNCIO = """
import asyncio, bellwether, pathlib
async def main():
    async with bellwether.AsyncClient(timeout=20) as kv, kv.lock("asyncio"):
        pathlib.Path("asyncio.holds").touch()
        count = 0
        while not pathlib.Path("over").exists():
            count += 1
            assert await kv.increment("asyncio") == count
            await asyncio.sleep(0.2)
asyncio.run(main())
"""
# The commands are thin layers over the Rust client.
HOLDERS = [
    f"{sys.executable} -c '{BLOCKING}'",
    f"{sys.executable} -c '{ASYNCIO}'",
    """bellwether lock rust -- sh -ec 'touch rust.holds
        until [ -e over ]; do bellwether incr rust --timeout 20s; n=$((n + 1)); done; test $(bellwether get rust) = $n'""",
    "touch watch.holds; shows after bellwether watch failover --initial",
]


@contextlib.contextmanager
def name_server(at, address, seconds, directory):
    """Gives every name this IPv4 address, after a delay."""

    def answer(request, sender, _server):
        query, connection = request
        question = query[12 : query.index(0, 12) + 5]
        wants_ipv4 = question.endswith(b"\0\1\0\1")
        record = b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4" + socket.inet_aton(address)
        head = query[:2] + b"\x81\x80\0\1\0" + bytes([wants_ipv4]) + b"\0\0\0\0"
        time.sleep(seconds)
        connection.sendto(head + question + record * wants_ipv4, sender)

    (directory / "resolv.conf").write_text(f"nameserver {at}\noptions timeout:10\n")
    run("mount", "--bind", directory / "resolv.conf", "/etc/resolv.conf")
    with socketserver.ThreadingUDPServer((at, 53), answer) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


class Nodes(OnHosts):
    """Three of them, all on the server."""

    def __init__(self, hosts, directory):
        tls = ["--cert-file=certs/node-1.crt", "--key-file=certs/node-1.key"]
        super().__init__(hosts, directory, "--cluster-secret-file=secret", *tls)
        self.names = {i: f"n{port}" for i, port in enumerate(PORTS)}
        self.ports = dict(enumerate(PORTS))
        self.urls = {i: f"https://{hosts.far(SERVER)}:{port}" for i, port in enumerate(PORTS)}

    def wrapper(self, node):
        return self.hosts.inside(SERVER)


class Site:
    def __init__(self, directory, round_trip_ms):
        self.directory = directory
        self.hosts = Hosts([[round_trip_ms] * 2] * 2)
        self.env = os.environ | {"PATH": f"{PROGRAMS}:{os.environ['PATH']}", "HOME": str(directory)}
        self.sh(SERVER, f"bellwether certs --host kv.test --host {self.hosts.far(SERVER)}; echo change-me > password")

        self.nodes = Nodes(self.hosts, directory)
        for node in self.nodes.names:
            self.nodes.spawn(node)
        self.env |= {"BELLWETHER_CACERT": "certs/ca.crt"}
        self.sh(SERVER, "until bellwether status --all-ready; do sleep 0.5; done; bellwether put app/a 1")
        self.sh(SERVER, "bellwether auth enable < password")
        self.env |= {"BELLWETHER_USER": "root", "BELLWETHER_PASSWORD_FILE": "password"}

    def endpoints(self, host):
        name = self.hosts.far(SERVER) if host == SERVER else "kv.test"
        return ",".join(f"https://{name}:{port}" for port in PORTS)

    def sh(self, host, script):
        command = [*self.hosts.inside(host), "timeout", "150", "bash", "-ec", PRELUDE + script]
        env = self.env | {"BELLWETHER_ENDPOINT": self.endpoints(host)}
        began = time.monotonic()
        done = subprocess.run(command, cwd=self.directory, env=env, capture_output=True, text=True, check=False)
        print(f"exit code {done.returncode} after {time.monotonic() - began:.1f} s: {script}\n{done.stderr[-500:]}")
        assert done.returncode == 0, script
        return done.stdout

    def close(self):
        self.nodes.close()


# Five seconds are what a silent first name server costs.
@pytest.mark.parametrize(("round_trip_ms", "lookup_seconds"), [(600, 0), (0, 2), (600, 5)])
def test_every_client_gets_there(tmp_path, round_trip_ms, lookup_seconds):
    with (
        contextlib.closing(Site(tmp_path, round_trip_ms)) as site,
        name_server(f"10.{site.hosts.number}.{CLIENT + 1}.1", site.hosts.far(SERVER), lookup_seconds, tmp_path),
        ThreadPoolExecutor(12) as pool,
    ):
        for command in [pool.submit(site.sh, CLIENT, script) for script in COMMANDS]:
            command.result()
        site.sh(CLIENT, "bellwether leader move n4001")

        holders = [pool.submit(site.sh, CLIENT, script) for script in HOLDERS]
        try:
            eventually(lambda: len(list(tmp_path.glob("*.holds"))) == len(HOLDERS))
            site.nodes.running[0].send_signal(signal.SIGSTOP)
            # A lock that is not renewed expires before this key does.
            site.sh(SERVER, "bellwether put failover '\"after\"' --ttl 32s")
            site.sh(SERVER, "while bellwether get failover; do sleep 1; done")
        finally:
            (tmp_path / "over").touch()
        for holder in holders:
            holder.result()
        site.sh(CLIENT, "bellwether compact --yes")


def test_the_connections_of_a_vanished_host_end(tmp_path):
    with contextlib.closing(Site(tmp_path, 0)) as site:

        def connections():
            return len(site.sh(SERVER, f"ss -Htn state established dst {site.hosts.far(CLIENT)}").splitlines())

        url = f"https://{site.hosts.far(SERVER)}:4001/v1/watch?prefix=app/&since=1"
        for version in ["http1.1", "http2"]:
            watch = f"curl -sN --noproxy '*' --{version} --cacert certs/ca.crt -u root:change-me '{url}'"
            site.sh(CLIENT, f"{watch} &> {version} & until grep app/a {version}; do sleep 0.2; done")
        assert connections() == 2

        site.hosts.drop_larger_than(CLIENT, 0)
        eventually(lambda: connections() == 0, 120, interval=2)


def test_a_slow_reader_is_not_taken_for_a_vanished_host(tmp_path):
    """Its kernel answers, but its TCP window stays closed for longer than a vanished host gets."""
    with contextlib.closing(Site(tmp_path, 0)) as site:
        url = f"https://{site.hosts.far(SERVER)}:4001/v1/watch?prefix=app/&since=1"
        versions = ["http1.1", "http2"]
        for version in versions:
            watch = f"curl -sN --noproxy '*' --{version} --cacert certs/ca.crt -u root:change-me '{url}'"
            reader = f"head -c 1; touch {version}.began; sleep 110; exec cat"
            site.sh(CLIENT, f"({watch} | ({reader})) &> {version} & until [ -e {version}.began ]; do sleep 0.2; done")

        value = '"' + "x" * 4000 + '"'
        site.sh(SERVER, f"for n in $(seq 100); do bellwether put app/$n '{value}'; done")
        eventually(lambda: site.sh(SERVER, "ss -Htno state established").count("timer:(persist") == len(versions))
        for version in versions:
            eventually(lambda it=tmp_path / version: '"app/100"' in it.read_text(), 150, interval=1)
        site.sh(SERVER, "bellwether put app/last 1")
        for version in versions:
            eventually(lambda it=tmp_path / version: '"app/last"' in it.read_text())
