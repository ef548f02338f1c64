"""Decides whether to bootstrap, to join, to restart or to refuse. The tasks carry that out.

A host is the output of files/inspect from before any change, and `hosts` has those that were reached, by name.

For example, three empty hosts show no sign of a cluster, so the run needs all of them, and bootstraps with `peers`.
Once the nodes are ready, they get `join` instead. From then on the cluster exists, so a new or emptied node can only
join it, and a running node restarts only if the others have a quorum without it.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any

Host = Mapping[str, Any]
Hosts = Mapping[str, Host]

# The settings that templates/node.toml.j2 writes, each with what an operator changes instead.
OWNED_SETTINGS = {
    "node_id": "the host's name in the inventory",
    "advertise_url": "bellwether_address",
    "peers": "the group bellwether",
    "join": "the group bellwether",
    "cluster_secret_file": "the file `secret` in bellwether_secrets",
    "cert_file": "the file NODE.crt in bellwether_secrets",
    "key_file": "the file NODE.key in bellwether_secrets",
}
# Where systemd creates the directories of StateDirectory= and its siblings.
UNIT_DIRECTORIES = {"State": "/var/lib", "Logs": "/var/log", "Runtime": "/run", "Cache": "/var/cache"}


def cluster_exists(hosts: Hosts, secrets_had_cluster: bool) -> bool:
    """Whether nodes must join instead of bootstrapping, because a second cluster would split the clients.

    Data alone is no sign, because a later run must be able to continue an interrupted bootstrap. The signs are `join`
    on a node, and two that outlast a reinstallation of all nodes: a backup, and a mark in the directory of secrets.
    """
    return secrets_had_cluster or any(host["had_cluster"] for host in hosts.values())


def missing_for_bootstrap(hosts: Hosts, nodes: list[str], backups: list[str], in_play: list[str]) -> list[str]:
    """A bootstrap must start every node, and inspect every host, because any one might tell of an existing cluster."""
    return sorted({*nodes} - {*in_play} | {*nodes, *backups} - {*hosts})


def may_create_secrets(hosts: Hosts, exists: bool) -> bool:
    """New secrets would not fit a host that has the old ones, even if its bootstrap was interrupted."""
    return not exists and not any(host["secret_sum"] for host in hosts.values())


def is_foreign(host: Host, hosts: Hosts) -> bool:
    """Whether the host is in use, but not by this cluster. A node that was added by hand has the secret of the others."""
    is_in_use = any(host[sign] for sign in ["has_data", "runs", "listens", "backs_up", "had_cluster"])
    our_secrets = [other["secret_sum"] for other in hosts.values() if other["is_managed"]]
    return is_in_use and not host["is_managed"] and host["secret_sum"] not in our_secrets


def needs_rolling_restart(host: Host, hosts: Hosts, exists: bool) -> bool:
    """Whether a quorum may depend on this node, so that its update must wait for its turn.

    A stopped node is updated at once. So are the nodes of a cluster that has not formed, which may be waiting for each
    other at wrong addresses, and would never have a quorum to ask.
    """
    return bool(host["runs"]) and (exists or any(other["is_ready"] for other in hosts.values()))


def quorum_without(lines: list[str], node: str) -> dict[str, object]:
    """Whether the cluster stays available while the node restarts. `lines` are from `member list` and `status`.

    The cluster's own voters count, not the inventory's nodes, because operators also add and remove members by hand.
    """
    rows = [json.loads(line) for line in lines]
    voters = [row["nodeId"] for row in rows if row.get("voter")]
    ready = {row["nodeId"] for row in rows if row.get("ready")}
    remaining = [voter for voter in voters if voter in ready and voter != node]
    return {"holds": len(remaining) > len(voters) / 2, "remaining": remaining, "voters": voters}


def may_be_open(host: Host) -> bool:
    """Whether the node may accept a write without a login. One that is ready must confirm that it does not."""
    return bool(host["auth"] == "disabled" or (host["is_ready"] and host["auth"] != "enabled"))


def written_paths(settings: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """The settings that make a node create a file, each with the file's path."""
    for name, value in settings.items():
        if name in ("data_dir", "audit_log_file") and value not in ("", "-"):
            yield name, str(value)
        elif name.startswith("listen_"):
            yield from ((name, path) for path in re.findall(r"unixs?://([^,'\s]+)", str(value)))


def writable_directories(sandbox: list[str]) -> Iterator[str]:
    """Where the service may write, given the lines of its unit and drop-ins."""
    yield from ["/var/lib/bellwether", "/dev"]
    for line in sandbox:
        directive, _, value = (part.strip() for part in line.partition("="))
        if directive == "ProtectSystem":
            yield from [] if value == "strict" else ["/"]
            continue
        parent = UNIT_DIRECTORIES.get(directive.removesuffix("Directory"), "/")
        for word in value.replace("%S", "/var/lib").replace("%L", "/var/log").replace("%t", "/run").split():
            yield from (posixpath.join(parent, path) for path in word.strip('"').lstrip("-+").split(":"))


def refused_settings(settings: Mapping[str, Any], host: Host) -> list[str]:
    """Explains each setting with which the node could not start. `serve --check` runs outside the service's sandbox."""
    refusals = [
        f'The playbook sets {name}, so change {instead} instead. See "Set up a cluster with Ansible" in the guide '
        "Deployment."
        for name, instead in OWNED_SETTINGS.items()
        if name in settings
    ]
    directories = [posixpath.normpath(path).rstrip("/") + "/" for path in writable_directories(host["sandbox"])]
    for name, path in written_paths(settings):
        # A link, for example, can make a path work that the unit does not name.
        is_unchanged = any(path in re.split(r"""["',]|unixs?://""", line) for line in host["settings"])
        has_worked = is_unchanged and (host["is_ready"] or host["has_data"])
        real_path = re.sub("^/var/run/", "/run/", posixpath.normpath(posixpath.join("/", path, "x")))
        if not has_worked and not real_path.startswith(tuple(directories)):
            refusals.append(
                f'The service cannot write to {path}, which {name} names. First follow "Use another directory" in the '
                "guide Deployment."
            )
    return refusals


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        return {
            "bellwether_cluster_exists": cluster_exists,
            "bellwether_missing_for_bootstrap": missing_for_bootstrap,
            "bellwether_may_create_secrets": may_create_secrets,
            "bellwether_is_foreign": is_foreign,
            "bellwether_needs_rolling_restart": needs_rolling_restart,
            "bellwether_quorum_without": quorum_without,
            "bellwether_may_be_open": may_be_open,
            "bellwether_refused_settings": refused_settings,
        }
