"""The check of the variables, through ansible-playbook. It comes before the first connection to a host."""

import json

import pytest
import yaml
from bellwether_check_variables import ROLE, intended_name, read_options
from plays import ansible_playbook

DEFAULTS = yaml.safe_load((ROLE / "defaults/main.yml").read_text())


def check(tmp_path, variables, of_play=None):
    """Returns the output of the check alone."""
    task = {"bellwether_check_variables": None}
    play = {"hosts": "all", "gather_facts": False, "vars": of_play or {}, "tasks": [task]}
    for directory in ["imported", "production"]:
        (tmp_path / directory).mkdir(exist_ok=True)
    (tmp_path / "site.yml").write_text("- import_playbook: imported/playbook.yml")
    (tmp_path / "imported/playbook.yml").write_text(json.dumps([play]))
    (tmp_path / "production/inventory.yml").write_text(json.dumps({"all": {"hosts": {"node": DEFAULTS | variables}}}))
    return ansible_playbook(tmp_path, "-i", tmp_path / "production/inventory.yml", tmp_path / "site.yml")


def test_the_specification_has_the_role_s_defaults():
    assert {name: option["default"] for name, option in read_options().items() if "default" in option} == DEFAULTS


@pytest.mark.parametrize(
    ("name", "intended"),
    [
        ("setings", "settings"),
        ("Settings", "settings"),
        ("adress", "address"),
        ("pakcage", "package"),
        ("secret", "secrets"),
        ("backupkeep", "backup_keep"),
        ("certificate_name", "certificate_names"),
        ("package_url", None),
        ("version", None),
        ("backup_key", None),
        ("backup_dir", None),
    ],
)
def test_a_name_is_misspelt_if_it_is_close_to_a_known_one(name, intended):
    assert intended_name(f"bellwether_{name}", DEFAULTS) == (intended and f"bellwether_{intended}")


def test_all_faults_are_reported_at_once(tmp_path):
    code, output = check(tmp_path, {"bellwether_setings": {}, "bellwether_backup_keep": "many"})
    assert code != 0
    for words in ["misspelling of bellwether_settings", "'bellwether_backup_keep'", "required arguments: bellwether_p"]:
        assert words in output


def test_an_operator_s_own_variables_are_accepted(tmp_path):
    variables = {
        "bellwether_package": "a.deb",
        "bellwether_packages": ["curl"],
        "bellwether_secret": "kept",
        "bellwether_secrets": "{{ '.secrets' if bellwether_secret else '' }}",
        "bellwether_address": "{{ ['only', 'nodes'].index(inventory_hostname) }}",
        "bellwether_certificate_names": "{{ only_nodes_have_this }}",
        "bellwether_config": {},
        "bellwether_settings": None,
        "bellwether_backup_keep": "12",
    }
    code, output = check(tmp_path, variables)
    assert code == 0, output
    assert "no variable bellwether_packages" in output and "no variable bellwether_secret" not in output
    assert "no variable bellwether_config" in output


def test_an_address_that_only_the_play_has_is_refused(tmp_path):
    code, output = check(tmp_path, {"bellwether_package": "a.deb"}, of_play={"bellwether_address": "10.0.0.1"})
    assert code != 0 and "Set it in the inventory" in output


def test_variables_beside_the_importing_playbook_are_not_ignored_in_silence(tmp_path):
    (tmp_path / "group_vars").mkdir()
    (tmp_path / "group_vars/all.yml").write_text("bellwether_settings: {max_connections: 9}\n")
    code, output = check(tmp_path, {"bellwether_package": "a.deb"})
    assert code != 0 and "cannot see bellwether_settings" in output

    code, output = check(tmp_path, {"bellwether_package": "a.deb", "bellwether_settings": {"max_connections": 9}})
    assert code == 0, output


def test_variables_of_other_hosts_and_linked_directories_are_accepted(tmp_path):
    for directory in ["group_vars/ungrouped", "production"]:
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "group_vars/staging.yml").write_text("bellwether_settings: {max_connections: 9}\n")
    (tmp_path / "group_vars/ungrouped/kv.yml").write_text("bellwether_backup_keep: 24\n")
    code, output = check(tmp_path, {"bellwether_package": "a.deb"})
    assert code == 0, output

    # The host's own variable puts the default back.
    (tmp_path / "group_vars/all.yml").write_text("bellwether_backup_every: 2h\n")
    (tmp_path / "production/group_vars").symlink_to("../group_vars")
    code, output = check(tmp_path, {"bellwether_package": "a.deb"})
    assert code == 0, output
