"""When the playbook bootstraps, joins, restarts and refuses."""

import json

import bellwether_decisions as decide
import pytest

SIGNS_OF_USE = ["has_data", "runs", "listens", "backs_up", "had_cluster"]


def host(**state):
    empty = dict.fromkeys([*SIGNS_OF_USE, "is_managed", "is_ready"], False)
    return empty | {"secret_sum": "", "auth": "", "sandbox": [], "settings": []} | state


def test_one_sign_of_a_cluster_makes_all_nodes_join():
    assert decide.cluster_exists({"a": host(), "backup": host(had_cluster=True)}, False)
    assert decide.cluster_exists({"a": host()}, True)


def test_an_interrupted_bootstrap_continues_with_its_secrets():
    hosts = {"a": host(has_data=True, runs=True, secret_sum="1"), "b": host()}
    assert not decide.cluster_exists(hosts, False)
    assert not decide.may_create_secrets(hosts, False)
    assert not decide.may_create_secrets({"b": host()}, True)
    assert decide.may_create_secrets({"b": host()}, False)


def test_a_bootstrap_starts_every_node_and_inspects_every_host():
    hosts = {"a": host(), "b": host(), "backup": host()}
    assert decide.missing_for_bootstrap(hosts, ["a", "b"], ["backup"], ["a", "b"]) == []
    assert decide.missing_for_bootstrap(hosts, ["a", "b"], ["backup"], ["a", "backup"]) == ["b"]
    assert decide.missing_for_bootstrap(hosts, ["a", "c"], ["down"], ["a", "c", "down"]) == ["c", "down"]


@pytest.mark.parametrize("sign", SIGNS_OF_USE)
def test_a_host_in_use_is_foreign_unless_it_is_managed_or_has_our_secret(sign):
    hosts = {"ours": host(is_managed=True, secret_sum="1"), "theirs": host(secret_sum="2", **{sign: True})}
    assert decide.is_foreign(hosts["theirs"], hosts)
    assert not decide.is_foreign(host(secret_sum="1", **{sign: True}), hosts)
    assert not decide.is_foreign(host(is_managed=True, **{sign: True}), hosts)
    assert not decide.is_foreign(host(), hosts)


def test_only_a_running_node_of_a_formed_cluster_waits_for_its_turn():
    running = host(runs=True)
    assert decide.needs_rolling_restart(running, {"a": running}, True)
    assert decide.needs_rolling_restart(running, {"a": running, "b": host(is_ready=True)}, False)
    assert not decide.needs_rolling_restart(running, {"a": running}, False)
    assert not decide.needs_rolling_restart(host(), {"b": host(is_ready=True)}, True)


@pytest.mark.parametrize(
    ("voters", "ready", "holds"),
    [
        ("abc", "abc", True),
        ("abc", "bc", True),
        ("abc", "ab", False),
        ("abc", "abL", False),
        ("abcd", "abc", False),
        ("abcde", "abcd", True),
        ("ab", "ab", False),
        ("", "", False),
    ],
)
def test_a_restart_needs_a_majority_of_the_voters_without_the_node(voters, ready, holds):
    members = [{"nodeId": name, "voter": name in voters} for name in voters + "L"]
    statuses = [{"nodeId": name, "ready": name in ready} for name in voters + "L"]
    lines = [json.dumps(row) for row in [*members, *statuses, {"error": "no response"}]]
    assert decide.quorum_without(lines, "a")["holds"] == holds


def test_a_ready_node_must_confirm_that_it_requires_logins():
    assert decide.may_be_open(host(auth="disabled"))
    assert decide.may_be_open(host(is_ready=True))
    assert not decide.may_be_open(host(is_ready=True, auth="enabled"))
    assert not decide.may_be_open(host())


@pytest.mark.parametrize(
    "name", ["node_id", "advertise_url", "peers", "join", "cluster_secret_file", "cert_file", "key_file"]
)
def test_the_playbook_s_own_settings_are_refused(name):
    [refusal] = decide.refused_settings({name: "x", "port": 1}, host())
    assert name in refusal and "Set up a cluster with Ansible" in refusal


@pytest.mark.parametrize(
    ("settings", "drop_in"),
    [
        ({"data_dir": "/srv/kv/data"}, "ReadWritePaths=/opt -/srv/kv/"),
        ({"data_dir": "/srv/kv"}, "BindPaths=/mnt/disk:/srv/kv"),
        ({"data_dir": "/var/lib/bellwether-2"}, "StateDirectory=bellwether-2"),
        ({"data_dir": "/var/lib/bellwether/../kv"}, "ProtectSystem=full"),
        ({"listen_client_urls": "unix:///var/run/kv/socket"}, "RuntimeDirectory=kv"),
        ({"audit_log_file": "/var/log/kv/audit.log"}, "LogsDirectory = kv"),
        ({"listen_client_urls": ["http://[::]:2379", "unix:///run/kv/socket"]}, "ReadWritePaths=%t/kv"),
    ],
)
def test_a_path_outside_the_sandbox_needs_a_drop_in(settings, drop_in):
    sandbox = ["ReadWritePaths=-%S/bellwether", "ProtectSystem=strict", "ReadWritePaths=/srv/k"]
    [refusal] = decide.refused_settings(settings, host(sandbox=sandbox))
    assert "Use another directory" in refusal
    assert decide.refused_settings(settings, host(sandbox=[*sandbox, drop_in])) == []


def test_paths_that_work_are_accepted():
    assert decide.refused_settings({"data_dir": "/var/lib/bellwether/other", "audit_log_file": "-"}, host()) == []

    lines = ['data_dir = "/link/data"']
    assert decide.refused_settings({"data_dir": "/link/data"}, host(settings=lines, is_ready=True)) == []
    assert decide.refused_settings({"data_dir": "/link"}, host(settings=lines, is_ready=True))
    assert decide.refused_settings({"data_dir": "/link/data"}, host(settings=lines))
    assert decide.refused_settings({"data_dir": "/link/data"}, host(settings=lines, has_data=True)) == []
