"""Two machines with Patroni, PostgreSQL and a node each, and a small third voter."""

import contextlib
import json
import os
import re
import signal
import subprocess
import time

import psycopg
import pytest
from recipes import Cluster, Processes, Recipe, kill, request
from testkit import eventually, free_ports

RECIPE = Recipe("Patroni")
# Patroni arms the watchdog device if it can open it, and killing it would then reboot this computer.
NO_WATCHDOG = 'watchdog: {mode: "off"}\n'
# PostgreSQL refuses to run as root.
AS_USER = ["unshare", "--user", "--map-user=nobody"] if os.geteuid() == 0 else []


class Database:
    """Patroni and its PostgreSQL on the machine of one node."""

    def __init__(self, processes: Processes, cluster: Cluster, node: int) -> None:
        name = f"patroni-{node}"
        self.api_port, self.port = free_ports(2)
        self.data = processes.directory / name
        replacements = {
            "name: node-1": f"name: node-{node}",
            "node-1:8008": f"127.0.0.1:{self.api_port}",
            "node-1:5432": f"127.0.0.1:{self.port}",
            "/var/lib/postgresql/orders": str(self.data),
            # The data directory, as a relative path, because that of a socket must be short.
            "/run/postgresql": ".",
        }
        file = processes.write(f"{name}.yml", RECIPE.configuration(replacements | cluster.replacements) + NO_WATCHDOG)
        self.patroni = processes.start(name, *AS_USER, "patroni", file)
        processes.callback(self.crash)

    def crash(self) -> None:
        """Patroni dies first, so that it neither releases its lock nor restarts PostgreSQL."""
        kill(self.patroni)

        # SIGQUIT ends PostgreSQL as a crash does, without a checkpoint, but SIGKILL would leak its shared memory.
        pid_file = self.data / "postmaster.pid"
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            # The id is negative while initdb runs.
            os.kill(abs(int(pid_file.read_text().split()[0])), signal.SIGQUIT)
            eventually(lambda: not pid_file.exists(), what="PostgreSQL has ended")

    def expect_role(self, role: str) -> None:
        url = f"http://127.0.0.1:{self.api_port}/{role}"
        eventually(lambda: request(url), what=f"Patroni reports the role {role}", ignoring=(OSError,))

    def execute(self, statement: str) -> list[tuple]:
        with psycopg.connect(host="127.0.0.1", port=self.port, user="postgres", password="change-me") as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []


@pytest.fixture(autouse=True)
def needs_a_user() -> None:
    if AS_USER and subprocess.run([*AS_USER, "true"], check=False).returncode != 0:
        pytest.skip("PostgreSQL refuses to run as root, and there are no user namespaces")


def test_the_replica_is_promoted_after_the_machine_of_the_primary_is_lost(processes: Processes) -> None:
    cluster = Cluster(processes, third=dict(re.findall(r"`(BELLWETHER_\w+)=(\w+)`", RECIPE.text)))
    eventually(lambda: cluster.leader() != 3, what="a database machine leads")

    # The worst case: one machine has both the primary and the leader.
    lost = cluster.leader()
    survivor = 2 if lost == 1 else 1
    primary = Database(processes, cluster, lost)
    primary.expect_role("primary")
    replica = Database(processes, cluster, survivor)
    replica.expect_role("synchronous")
    primary.execute("CREATE TABLE orders AS SELECT 'before' AS item")

    assert cluster.leader() == lost
    cluster.kill(lost)
    primary.crash()

    replica.expect_role("primary")
    eventually(
        lambda: replica.execute("INSERT INTO orders VALUES ('after') RETURNING item"),
        what="the new primary accepts writes",
        ignoring=(psycopg.errors.ReadOnlySqlTransaction,),
    )
    assert replica.execute("SELECT item FROM orders ORDER BY item") == [("after",), ("before",)]
    eventually(lambda: cluster.leader() == survivor, what="the small voter leaves the leadership to the other")


def test_the_primary_stays_through_two_minutes_of_slow_fsyncs(processes: Processes) -> None:
    processes.environment["BELLWETHER_LAB"] = "true"
    cluster = Cluster(processes)
    primary = Database(processes, cluster, 1)
    primary.expect_role("primary")
    Database(processes, cluster, 2).expect_role("synchronous")
    primary.execute("CREATE TABLE orders (item text)")

    def leader_key_created() -> int:
        rows = json.loads(request(f"{cluster.urls[1]}/v1/keys"))["keys"]
        (created,) = [row["createRevision"] for row in rows if row["key"].endswith("/leader")]
        return created

    created = leader_key_created()
    for url in cluster.urls.values():
        request(f"{url}/v1/lab/disk", {"fail": "slow", "delayMs": 1000}, method="PUT")

    end = time.monotonic() + 120
    while time.monotonic() < end:
        began = time.monotonic()
        cluster.run("put probe 1 --timeout 20s")
        assert time.monotonic() - began >= 1, "the disks are slow"
        primary.execute("INSERT INTO orders VALUES ('more')")
        assert leader_key_created() == created
