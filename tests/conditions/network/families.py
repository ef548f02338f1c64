"""Clusters whose members know each other by name, on IPv4, on IPv6, and on both with either one filtered."""

import itertools
import os
import subprocess
import time

from clusters import Cluster

NETWORKS = {
    "IPv4 only": {"versions": (4,)},
    "IPv6 only": {"versions": (6,)},
    "both, IPv6 filtered": {"versions": (4, 6), "filtered": 6},
    "both, IPv4 filtered": {"versions": (4, 6), "filtered": 4},
}
ROUND_TRIP_MS = 1
# A connection that waits for a filtered address takes two minutes to fail.
WITHIN_SECONDS = 20


class Named(Cluster):
    """Its programs see an /etc/hosts of their own, in which each host's name has all of its addresses."""

    def prepare(self):
        self.urls = dict(enumerate(self.named_urls(self.port)))
        pairs = itertools.product(self.hosts.all, self.hosts.versions)
        lines = [f"{self.hosts.far(i, version)} node-{i + 1}\n" for i, version in pairs]
        (self.directory / "hosts").write_text("".join(lines))
        (self.directory / "secret").write_text(os.urandom(20).hex())
        (self.directory / "secret").chmod(0o600)

    def wrapper(self, i):
        script = 'mount --bind hosts /etc/hosts && exec "$0" "$@"'
        return [*super().wrapper(i), "unshare", "--mount", "sh", "-c", script]

    def named_urls(self, port):
        return [f"http://node-{i + 1}:{port}" for i in self.hosts.all]

    def serves_other_host(self, i):
        """The test's own link is always IPv4, so the command line asks from the next host."""
        command = [
            *self.wrapper((i + 1) % len(self.hosts.all)),
            self.program,
            "get",
            "key",
            f"--endpoint={self.urls[i]}",
        ]
        return subprocess.run(command, cwd=self.directory, check=False, stdout=subprocess.DEVNULL).returncode == 0


class Serve(Named):
    """Listens on the address that is the default with a secret, but also serves the test's machine."""

    name = "serve"
    settings = ("--cluster-secret-file=secret", "--listen=::")


class EtcdFlags(Named):
    """Listens on 0.0.0.0, which means both families to etcd."""

    name, port = "etcd's flags", 2379

    def arguments(self, i):
        urls = self.named_urls(2380)
        return [
            "etcd",
            f"--name=node-{i + 1}",
            "--listen-peer-urls=http://0.0.0.0:2380",
            f"--initial-advertise-peer-urls={urls[i]}",
            f"--listen-client-urls=http://0.0.0.0:{self.port}",
            f"--advertise-client-urls={self.urls[i]}",
            "--initial-cluster=" + ",".join(f"node-{j + 1}={url}" for j, url in enumerate(urls)),
        ]


def families(report):
    for (title, network), kind in itertools.product(NETWORKS.items(), (Serve, EtcdFlags)):
        with kind(ROUND_TRIP_MS, **network) as cluster:
            began = time.monotonic()
            cluster.settled_leader()
            took = time.monotonic() - began

            serving = [cluster.serves_other_host(i) for i in cluster.hosts.all]
            text = f"{title}, {kind.name}: a cluster after {took:.1f} s, {sum(serving)} members serve other hosts"
            report(ROUND_TRIP_MS, text, took < WITHIN_SECONDS and all(serving))
