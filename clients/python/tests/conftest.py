import os
import subprocess

import pytest
from bellwether.testing import Cluster


@pytest.fixture
def cluster(bellwether_cluster):
    return bellwether_cluster


@pytest.fixture
def client(bellwether_client):
    return bellwether_client


@pytest.fixture
def secured(tmp_path):
    """A cluster with TLS and tokens that expire at once, in which alice may use `backup` and its lock."""
    with Cluster("--tls", "--", "--auth-token-ttl=1") as cluster:

        def type_password(*words):
            command = [os.environ["BELLWETHER"], *words]
            subprocess.run(command, env=os.environ | cluster.env, input=b"rabbit-hole", check=True)

        type_password("user", "add", "alice")
        cluster.cli("role", "add", "backup")
        for prefix in ("backup/", "locks/backup/"):
            cluster.cli("role", "grant-permission", "backup", "readwrite", prefix, "--prefix")
        cluster.cli("user", "grant-role", "alice", "backup")
        type_password("auth", "enable")
        (tmp_path / "ca.crt").symlink_to(cluster.env["BELLWETHER_CACERT"])
        yield cluster


@pytest.fixture
def start():
    """Starts processes with pipes, and kills them after the test."""
    processes = []

    def start(*command):
        processes.append(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        return processes[-1]

    yield start
    for process in processes:
        with process:
            process.kill()
