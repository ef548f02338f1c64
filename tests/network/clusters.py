"""Clusters of Bellwether and of etcd on several hosts. Both are used through etcd's JSON gateway."""

import base64
import http.client
import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from hosts import Hosts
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


class Cluster:
    def __init__(self, round_trips_ms, *flags, **network):
        self.hosts, self.flags = Hosts(round_trips_ms, **network), flags
        self.directory = Path(tempfile.mkdtemp(prefix="bellwether-network-"))
        self.prepare()
        self.processes = [self.spawn(i) for i in self.hosts.all]

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        for process in self.processes:
            process.kill()
            process.wait()
        self.hosts.close()
        if error or os.environ.get("KEEP_LOGS"):
            print(f"the logs are in {self.directory}")
        else:
            shutil.rmtree(self.directory)

    def prepare(self):
        pass

    def spawn(self, i):
        with open(self.directory / f"node-{i + 1}.log", "a") as log:
            command = [*self.hosts.inside(i), *self.command(i), *self.flags]
            return subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log)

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

    name, port = "Bellwether", 4000

    def prepare(self):
        hosts = [f"--host={self.hosts.far(i)}" for i in self.hosts.all]
        command = [os.environ["BELLWETHER"], "certs", *hosts, *(f"--node=node-{i + 1}" for i in self.hosts.all)]
        subprocess.run(command, cwd=self.directory, check=True, capture_output=True)
        (self.directory / "secret").write_text(os.urandom(20).hex())
        (self.directory / "secret").chmod(0o600)

    def command(self, i):
        urls = [f"http://{self.hosts.far(j)}:{self.port}" for j in self.hosts.all]
        name = f"node-{i + 1}"
        return [
            os.environ["BELLWETHER"],
            "serve",
            f"--node-id={name}",
            f"--data-dir={name}",
            f"--advertise-url={urls[i]}",
            f"--peers={','.join(urls)}",
            "--cluster-secret-file=secret",
            f"--peer-cert-file=certs/{name}.peer.crt",
            f"--peer-key-file=certs/{name}.peer.key",
            "--peer-trusted-ca-file=certs/peer-ca.crt",
        ]

    def wipe(self, i):
        self.processes[i].kill()
        self.processes[i].wait()
        shutil.rmtree(self.directory / f"node-{i + 1}")
        self.processes[i] = self.spawn(i)

    def is_ready(self, i):
        return (self.client(i).call("/status?limit=0") or {}).get("ready")

    def log(self, i):
        return (self.directory / f"node-{i + 1}.log").read_text()


class Etcd(Cluster):
    """With default timeouts, and without TLS."""

    name, port = "etcd", 2379

    def command(self, i):
        urls = [f"http://{self.hosts.far(j)}:2380" for j in self.hosts.all]
        return [
            os.environ["ETCD"],
            f"--name=node-{i + 1}",
            f"--listen-peer-urls={urls[i]}",
            f"--initial-advertise-peer-urls={urls[i]}",
            f"--listen-client-urls=http://0.0.0.0:{self.port}",
            f"--advertise-client-urls=http://{self.hosts.near(i)}:{self.port}",
            "--initial-cluster=" + ",".join(f"node-{j + 1}={url}" for j, url in enumerate(urls)),
        ]
