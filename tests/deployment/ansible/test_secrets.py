"""The directory of secrets, with the real OpenSSL, ansible-vault's library and git."""

import json
import shutil
import subprocess

import pytest
from ansible.parsing.vault import VaultLib, VaultSecret, is_encrypted
from bellwether_check_variables import ROLE
from bellwether_prepare_secrets import Certificate, Directory, Node, Refusal, alt_name, is_secret, prepare
from plays import ansible_playbook

PASSWORDS = [("team", VaultSecret(b"one")), ("ca", VaultSecret(b"two"))]
A = Node("a", ["IP:192.0.2.1"])
B = Node("b", ["DNS:b"])


def run(path, *nodes, passwords=PASSWORDS, is_new=False):
    directory = Directory(path, VaultLib(passwords))
    prepare(directory, is_new, nodes)
    directory.save()
    return sorted(directory.changes)


def sh(path, script):
    return subprocess.check_output(["bash", "-ec", script], cwd=path, text=True)


def encrypt(path, *names, password=PASSWORDS[0]):
    for name in names:
        (path / name).write_bytes(VaultLib().encrypt((path / name).read_bytes(), password[1], password[0]))


def names_of(path):
    return Certificate.parse(Directory(path, VaultLib(PASSWORDS)).read("a.crt")).names


def sign(path, names, days=90):
    """Replaces a.crt by hand, and returns it."""
    signing = f"openssl x509 -req -days {days} -extfile <(echo subjectAltName={names}) -CA ca.crt -CAkey ca.key"
    sh(path, f"openssl req -new -key a.key -subj /CN=a | {signing} -set_serial 1 -out a.crt")
    return (path / "a.crt").read_bytes()


def taken_by_git(path):
    return set(sh(path.parent, "git init --quiet; cd .secrets; git ls-files --others --exclude-standard").split())


@pytest.fixture(scope="module")
def first_run(tmp_path_factory):
    path = tmp_path_factory.mktemp("first") / ".secrets"
    run(path, A, is_new=True)
    return path


@pytest.fixture
def path(first_run, tmp_path):
    return shutil.copytree(first_run, tmp_path / ".secrets")


def test_new_secrets_are_private_and_stay_as_they_are(path):
    assert {file.stat().st_mode & 0o077 for file in [path, *path.iterdir()]} == {0}
    assert taken_by_git(path) == set()
    assert run(path, A) == []


def test_git_ignores_a_directory_that_the_operator_made(tmp_path):
    (tmp_path / ".secrets").mkdir()
    assert "root.password" in run(tmp_path / ".secrets", is_new=True)
    assert taken_by_git(tmp_path / ".secrets") == set()


def test_an_operator_s_gitignore_stays(path):
    (path / ".gitignore").write_text("*.key\n")
    encrypt(path, "secret")
    assert run(path, A) == []


def test_names_come_from_the_inventory_and_from_the_extensions(path):
    (path / "a.ext").write_text("extendedKeyUsage = serverAuth\r\nsubjectAltName = DNS:old.example.org, URI:urn:a\r\n")
    node = Node("a", [alt_name(name) for name in ["*.example.com", "2001:db8::1"]])
    assert run(path, node) == ["a.crt", "a.ext"]
    assert {"DNS:*.example.com", "DNS:old.example.org", "IP:192.0.2.1", "URI:urn:a"} < set(names_of(path))
    assert "Server Authentication" in sh(path, "openssl x509 -in a.crt -text")
    assert run(path, node) == []


@pytest.mark.parametrize("name", ["DNS:a", "a b", "a,b", "a\nbasicConstraints=CA:true", "https://a"])
def test_a_malformed_name_is_refused(name):
    with pytest.raises(Refusal, match="cannot be in a certificate"):
        alt_name(name)


def test_an_older_directory_keeps_the_names_on_the_node(path, first_run):
    installed = sign(path, "DNS:a,DNS:kv.example.org")
    shutil.copy(first_run / "a.crt", path)
    assert run(path, A) == []
    run(path, A._replace(installed=installed))
    assert "DNS:kv.example.org" in names_of(path)


def test_a_host_cannot_choose_its_names(path):
    forged = sh(path, "openssl req -x509 -key a.key -subj /CN=a -addext subjectAltName=DNS:b")
    assert run(path, A._replace(installed=forged.encode())) == []


def test_another_ca_drops_a_name_only_in_a_newer_certificate(path, first_run):
    installed = sign(path, "IP:192.0.2.1,DNS:kv.example.org")
    # A certificate's times are whole seconds.
    sh(path, "sleep 1")
    sign(path, "IP:192.0.2.1")
    (path / "ca.key").unlink()
    assert run(path, A._replace(installed=installed)) == []

    shutil.copy(first_run / "a.crt", path)
    with pytest.raises(Refusal, match="older than the node's certificate.*kv.example.org"):
        run(path, A._replace(installed=installed))


def test_a_certificate_of_another_ca_need_not_be_newer(path, tmp_path):
    (tmp_path / "other").mkdir()
    sh(
        tmp_path / "other",
        f"cp {path}/a.key .; openssl req -x509 -key a.key -subj /CN=Company -out ca.crt; cp a.key ca.key",
    )
    company = sign(tmp_path / "other", "IP:192.0.2.1")
    installed = sign(path, "DNS:a,IP:192.0.2.1")

    sh(path, f"cat {tmp_path}/other/ca.crt >> ca.crt; rm ca.key")
    (path / "a.crt").write_bytes(company)
    assert run(path, A._replace(installed=installed)) == []


def test_further_dates_and_a_comment_in_latin_1_are_accepted(path):
    period = "".join(f"{tag}0f{b'20300101000000Z'.hex()}" for tag in ["80", "81"])
    (path / "a.ext").write_bytes(
        f"# Zürich\n2.5.29.16 = DER:3022{period}\nsubjectAltName = DNS:new\n".encode("latin-1")
    )
    assert run(path, A) == ["a.crt", "a.ext"]
    assert "Private Key Usage Period" in sh(path, "openssl x509 -in a.crt -text")
    assert run(path, A) == []


def test_the_common_name_is_no_subject_alt_name(path):
    sign(path, "IP:192.0.2.1")
    (path / "ca.key").unlink()
    with pytest.raises(Refusal, match="no subjectAltName DNS:a"):
        run(path, Node("a", ["DNS:a"]))


def test_a_renewal_and_a_new_node_leave_everything_encrypted(path):
    sign(path, "DNS:a,IP:192.0.2.1", days=9)
    encrypt(path, *(file.name for file in path.glob("[!.]*")))
    assert run(path, A, B) == [".gitignore", "a.crt", "a.ext", "b.crt", "b.ext", "b.key"]

    plain = {file.name for file in path.iterdir() if not is_encrypted(file.read_bytes())}
    assert plain == {".gitignore", "b.crt", "b.ext"}
    assert (path / "b.key").read_text().startswith("$ANSIBLE_VAULT;1.2;AES256;team\n")
    assert taken_by_git(path) == {file.name for file in path.iterdir()}
    assert run(path, A, B) == []


def test_the_plugin_encrypts_with_the_password_of_the_run(path, tmp_path):
    """It finds that password, its arguments and the check mode under private names of Ansible."""
    encrypt(path, *(file.name for file in path.glob("[!.]*")))
    (tmp_path / "password").write_text("one")
    hosts = {"b": {"url": "", "certificate": ""}}
    arguments = {"directory": str(path), "is_new": False, "names": {"b": ["b"]}, "hosts": hosts}
    play = {"hosts": "localhost", "gather_facts": False, "tasks": [{"bellwether_prepare_secrets": arguments}]}
    (tmp_path / "site.yml").write_text(json.dumps([play]))

    for flags, is_written in [(["--check"], False), ([], True)]:
        code, output = ansible_playbook(tmp_path, f"--vault-id=team@{tmp_path}/password", tmp_path / "site.yml", *flags)
        assert (code, (path / "b.key").exists()) == (0, is_written), output
        assert "changed=1" in output
        assert "DEPRECATION" not in output
    assert b"PRIVATE KEY" in VaultLib(PASSWORDS).decrypt((path / "b.key").read_bytes())


def test_one_encrypted_file_encrypts_all_secrets_of_a_first_run(tmp_path):
    (tmp_path / "root.password").write_text("chosen\n")
    encrypt(tmp_path, "root.password")
    run(tmp_path, A, is_new=True)
    secrets = [file for file in tmp_path.iterdir() if is_secret(file.name)]
    assert [is_encrypted(file.read_bytes()) for file in secrets] == [True] * 5


def test_git_takes_no_plain_secret_beside_encrypted_ones(path):
    sh(path, "cat a.crt a.key > both.crt; echo hunter2 > shop.password; touch cluster.env")
    encrypt(path, "ca.key", "secret")
    run(path, A)
    assert taken_by_git(path) == {".gitignore", "a.crt", "a.ext", "ca.crt", "ca.key", "secret"}


@pytest.mark.parametrize("name", ["secret", "root.password", "a.key", "a.crt"])
def test_a_secret_that_git_may_track_is_refused_in_plain_text(path, name):
    key = (path / "a.key").read_bytes()
    encrypt(path, "secret", "root.password", "a.key")
    run(path, A)

    (path / name).write_bytes(Directory(path, VaultLib(PASSWORDS)).read(name) + (key if name == "a.crt" else b""))
    with pytest.raises(Refusal, match=f"ansible-vault encrypt {path / name}`"):
        run(path, A)
    encrypt(path, name)
    assert run(path, A) == []


def test_a_rebuilt_cluster_gets_no_plain_secrets_where_git_tracks_the_old_ones(path):
    encrypt(path, "secret")
    run(path, A)
    sh(path, "rm *")
    with pytest.raises(Refusal, match="git rm -r --cached"):
        run(path, A, is_new=True)
    assert [file.name for file in path.iterdir()] == [".gitignore"]


@pytest.mark.parametrize("passwords", [[], PASSWORDS[1:]])
@pytest.mark.parametrize("name", ["secret", "backup.password", "ca.crt", "ca.key", "a.key", "a.crt"])
def test_a_missing_or_wrong_vault_password_is_refused(path, name, passwords):
    encrypt(path, name)
    with pytest.raises(Refusal, match=f"{name} is encrypted, and the vault password is missing or wrong"):
        run(path, A, B, passwords=passwords)


def test_only_a_new_certificate_needs_the_vault_password_of_the_ca(path):
    encrypt(path, "ca.key", password=PASSWORDS[1])
    encrypt(path, "secret")
    assert run(path, A, passwords=PASSWORDS[:1]) == [".gitignore"]
    run(path, A, B)
    assert b"PRIVATE KEY" in Directory(path, VaultLib(PASSWORDS[:1])).read("b.key")


def test_the_script_of_the_guides_replaces_no_encrypted_key(path):
    encrypt(path, "a.key")
    before = {file: file.read_bytes() for file in path.iterdir()}
    assert "run the playbook instead" in sh(path, f"! sh {ROLE}/files/issue-cert a")
    assert {file: file.read_bytes() for file in path.iterdir()} == before
