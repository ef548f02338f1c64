"""Clusters of Bellwether and of etcd on several hosts. Both are used through etcd's JSON gateway."""

import base64
import http.client
import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from hosts import Hosts, OnHosts
from testkit import eventually


def encoded(data):
    return base64.b64encode(data).decode()


class Client:
    """One connection, which is made again after an error."""

    def __init__(self, host, port, timeout=10):
        self.connection = http.client.HTTPConnection(host, port, timeout=timeout)

    def call(self, path, body=None):
        """The reply, or None after any failure."""
        try:
            method, text = ("GET", None) if body is None else ("POST", json.dumps(body))
            self.connection.request(method, path, text)
            response = self.connection.getresponse()
            text = response.read()
        except (OSError, http.client.HTTPException):
            self.connection.close()
            return None
        return json.loads(text) if response.status == 200 else None

    def put(self, key=b"key", value=b"v" * 256):
        return self.call("/v3/kv/put", {"key": encoded(key), "value": encoded(value)}) is not None

    def get(self):
        return self.call("/v3/kv/range", {"key": encoded(b"key")}) is not None


class Cluster(OnHosts):
    settings = ()

    def __init__(self, round_trips_ms, *flags, **network):
        directory = Path(tempfile.mkdtemp(prefix="bellwether-network-"))
        super().__init__(Hosts(round_trips_ms, **network), directory, *self.settings, *flags)
        self.prepare()
        for i in self.hosts.all:
            self.spawn(i)

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        self.close()
        if error or os.environ.get("KEEP_LOGS"):
            print(f"the logs are in {self.directory}")
        else:
            shutil.rmtree(self.directory)

    def prepare(self):
        pass

    def client(self, i, timeout=10):
        return Client(self.hosts.near(i), self.port, timeout)

    def statuses(self):
        return [self.client(i).call("/v3/maintenance/status", {}) or {} for i in self.hosts.all]

    def terms(self):
        return [status.get("raftTerm") for status in self.statuses()]

    def settled_leader(self):
        """Waits until all members name one leader and accept a write."""

        def leader():
            statuses = self.statuses()
            ids = [status.get("header", {}).get("member_id") for status in statuses]
            named = {status.get("leader", "none") for status in statuses}
            agreed = len(named) == 1 and named <= set(ids)
            return agreed and all(self.client(i, 3).put() for i in self.hosts.all) and [ids.index(*named)]

        return eventually(leader, 90, f"{self.name} settles")[0]


class Bellwether(Cluster):
    """With default timeouts, and with TLS and the secret between the members."""

    name = "Bellwether"
    settings = (
        "--cluster-secret-file=secret",
        "--listen=0.0.0.0",
        "--peer-cert-file=certs/{name}.peer.crt",
        "--peer-key-file=certs/{name}.peer.key",
        "--peer-trusted-ca-file=certs/peer-ca.crt",
    )

    def prepare(self):
        hosts = [f"--host={self.hosts.far(i)}" for i in self.hosts.all]
        command = [self.program, "certs", *hosts, *(f"--node=node-{i + 1}" for i in self.hosts.all)]
        subprocess.run(command, cwd=self.directory, check=True, capture_output=True)
        (self.directory / "secret").write_text(os.urandom(20).hex())
        (self.directory / "secret").chmod(0o600)

    def wipe(self, i):
        self.kill(i)
        shutil.rmtree(self.directory / self.names[i])
        self.spawn(i)

    def is_ready(self, i):
        return (self.client(i).call("/status?limit=0") or {}).get("ready")


class Etcd(Cluster):
    """With default timeouts, and without TLS."""

    name, port = "etcd", 2379

    def prepare(self):
        self.program = os.environ["ETCD"]

    def arguments(self, i):
        urls = [f"http://{self.hosts.far(j)}:2380" for j in self.hosts.all]
        return [
            f"--name=node-{i + 1}",
            f"--listen-peer-urls={urls[i]}",
            f"--initial-advertise-peer-urls={urls[i]}",
            f"--listen-client-urls=http://0.0.0.0:{self.port}",
            f"--advertise-client-urls=http://{self.hosts.near(i)}:{self.port}",
            "--initial-cluster=" + ",".join(f"node-{j + 1}={url}" for j, url in enumerate(urls)),
        ]
