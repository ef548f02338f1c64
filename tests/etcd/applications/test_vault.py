"""Two Vault servers keep their secrets in the store, and elect the active one with a lock."""

import json
from typing import Any

from recipes import Cluster, Processes, Recipe, kill, request
from testkit import eventually, free_ports

RECIPE = Recipe("Vault")
VARIABLES = {
    # Locking memory needs a privilege.
    "VAULT_DISABLE_MLOCK": "true",
    "CHECKPOINT_DISABLE": "1",
    # One of Vault's libraries would start a D-Bus daemon, which outlives it.
    "DBUS_SESSION_BUS_ADDRESS": "disabled:",
}


class Vault:
    def __init__(self, processes: Processes, cluster: Cluster, name: str) -> None:
        # Standbys forward requests to the port after the listener's.
        self.address = f"127.0.0.1:{free_ports(2)[0]}"
        configuration = RECIPE.configuration({"node-1:8200": self.address} | cluster.replacements)
        file = processes.write(f"{name}.hcl", configuration)
        self.process = processes.start(name, "vault", "server", "-config", file, **VARIABLES)
        eventually(lambda: self.call("sys/seal-status"), what=f"{name} listens", ignoring=(OSError,))

    def call(self, path: str, body: object = None, token: str = "") -> dict[str, Any]:
        return json.loads(request(f"http://{self.address}/v1/{path}", body, {"X-Vault-Token": token}) or "{}")

    def expect_health(self, *, standby: bool) -> None:
        def has_role() -> bool:
            return self.call("sys/health?standbyok=true")["standby"] == standby

        eventually(has_role, what=f"Vault is {'a standby' if standby else 'active'}", ignoring=(OSError,))


def test_the_standby_serves_secrets_after_the_leader_and_the_active_server_are_killed(
    processes: Processes, cluster: Cluster
) -> None:
    active = Vault(processes, cluster, "vault-1")
    keys = active.call("sys/init", {"secret_shares": 1, "secret_threshold": 1})
    token = keys["root_token"]
    active.call("sys/unseal", {"key": keys["keys"][0]})
    active.expect_health(standby=False)

    standby = Vault(processes, cluster, "vault-2")
    standby.call("sys/unseal", {"key": keys["keys"][0]})
    standby.expect_health(standby=True)
    active.call("sys/mounts/secret", {"type": "kv"}, token)
    active.call("secret/before", {"password": "first"}, token)

    # A write in flight to the killed node may fail. The lock must survive the election, so the roles stay.
    cluster.kill(cluster.leader())
    eventually(
        lambda: active.call("secret/after", {"password": "second"}, token) == {},
        what="Vault writes again",
        ignoring=(OSError,),
    )
    active.expect_health(standby=False)
    standby.expect_health(standby=True)

    kill(active.process)
    standby.expect_health(standby=False)
    assert standby.call("secret/before", token=token)["data"] == {"password": "first"}
    assert standby.call("secret/after", token=token)["data"] == {"password": "second"}
