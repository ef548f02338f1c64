"""Traefik watches the store for its routes."""

import sys

from recipes import Cluster, Processes, Recipe, request
from testkit import eventually, free_ports

RECIPE = Recipe("Traefik")
NO_TELEMETRY = "global: {checkNewVersion: false, sendAnonymousUsage: false}\n"


def start_backend(processes: Processes, name: str) -> str:
    """Starts a web server whose only page is its name, and returns its address."""
    (port,) = free_ports(1)
    (processes.directory / name).mkdir()
    processes.write(f"{name}/index.html", name)
    processes.start(name, sys.executable, "-m", "http.server", "--bind=127.0.0.1", f"--directory={name}", str(port))
    return f"127.0.0.1:{port}"


def expect_backend(address: str, name: str) -> None:
    def is_routed() -> bool:
        return request(f"http://{address}/", headers={"Host": "shop.example"}).decode() == name

    eventually(is_routed, what=f"requests reach the backend {name}", ignoring=(OSError,))


def test_traefik_follows_a_changed_route_after_the_leader_is_killed(processes: Processes, cluster: Cluster) -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    configuration = RECIPE.configuration({"node-1:80": address} | cluster.replacements) + NO_TELEMETRY
    put_rule, put_service, put_server = RECIPE.commands()
    cluster.run(put_rule)
    cluster.run(put_service)
    cluster.run(put_server.replace("app:8080", start_backend(processes, "blue")))
    processes.start("traefik", "traefik", "--configFile", processes.write("traefik.yml", configuration))
    expect_backend(address, "blue")

    cluster.kill(cluster.leader())
    expect_backend(address, "blue")
    cluster.run(put_server.replace("app:8080", start_backend(processes, "green")))
    expect_backend(address, "green")
