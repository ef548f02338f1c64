"""The playbook in the hands of people who know Ansible: with git, ansible-vault, collections and their own plays."""

import subprocess

import pytest
from guides import NODES, Reader
from playbook import PLAYBOOK, SHORTEN_CERTIFICATE, Operator
from writer import Writer

# The first play leaves facts under common names, and the last needs the cluster.
SITE = """
- hosts: bellwether
  gather_facts: false
  tasks: [set_fact: {address: wrong, nodes: wrong}]
- import_playbook: bellwether.cluster.deploy
  vars: {bellwether_certificate_names: [kv.example.org]}
  tags: [kv]
- hosts: node-1
  gather_facts: false
  tasks: [shell: bellwether auth status --endpoint https://node-1:4000 --cacert /etc/bellwether/ca.crt > ~/seen]
"""


def replace_secrets_with_a_clone(admin, tmp_path):
    """The hosts have no git, so this machine's says which files a commit would have."""
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    git = ["git", "--git-dir", tmp_path / ".git", "--work-tree", admin.root / "home/ops/.secrets"]
    files = subprocess.check_output([*git, "ls-files", "--others", "--exclude-standard"], text=True).split()
    admin.run(f"mkdir ~/clone; cp {' '.join(files)} ~/clone; cd; chmod 644 clone/*; rm -r .secrets; mv clone .secrets")


def plain_secrets(operator):
    """The files on `admin` that have one. .variables is the memory of the test's terminal."""
    files = (file for top in ["home", "tmp", "var/tmp"] for file in (operator.admin.root / top).rglob("*"))
    texts = {file: file.read_bytes() for file in files if file.is_file() and not file.name.startswith(".variables")}
    return [file.name for file, text in texts.items() if any(secret.encode() in text for secret in operator.secrets)]


def test_the_collection_with_encrypted_secrets(site, tmp_path):
    operator = Operator(site, "current.deb")
    admin = operator.admin
    admin.run(f"ansible-galaxy collection install /files/collection.tgz 2>&1; cat > site.yml <<'END'{SITE}END")
    operator.playbook = "~/site.yml"
    operator.play("-vvv")
    assert site["node-1"].run("cat ~/seen") == "enabled"
    assert all("DNS:kv.example.org" in text for text in operator.certificates().values())
    operator.log_in()
    writer = Writer(admin)
    assert "root.password" in plain_secrets(operator)

    admin.run(f"{SHORTEN_CERTIFICATE}; echo sesame > ~/vault; echo guess > ~/wrong; unset ANSIBLE_PIPELINING")
    admin.run("ansible-vault encrypt --vault-password-file ~/vault secret *.key *.password node-?.crt 2>&1")
    operator.play(fails_with="the vault password is missing or wrong")
    operator.play("--vault-password-file ~/wrong", fails_with="the vault password is missing or wrong")
    admin.run("export ANSIBLE_VAULT_PASSWORD_FILE=~/vault; . ./cluster.env")
    before, certificates = operator.processes(), operator.certificates()
    operator.play("-vvv --tags kv")
    assert not operator.restarted_since(before)
    assert [node for node, text in operator.certificates().items() if text != certificates[node]] == ["node-1"]

    # A colleague adds a node. At each upload, a wrapper keeps the temporary files that a killed run would leave behind.
    replace_secrets_with_a_clone(admin, tmp_path)
    admin.run("""
        test -e .secrets/bootstrapped
        mkdir leftovers
        printf '%s\\n' '#!/bin/sh' 'cp -r ~/.ansible/tmp/. ~/leftovers 2>/dev/null' 'exec sftp "$@"' > sftp
        chmod +x sftp
        export ANSIBLE_SFTP_EXECUTABLE=~/sftp
    """)
    operator.nodes.append("node-4")
    assert site["node-4"].is_running()
    operator.play("-vvv")
    writer.check(operator.nodes)

    key = site["node-4"].run("sudo cat /etc/bellwether/node.key").splitlines()[1]
    operator.secrets.add(key)
    assert key not in operator.output
    assert admin.run("find leftovers -name node.toml.j2"), "the wrapper has seen no temporary file"
    assert plain_secrets(operator) == []
    headers = admin.run("cd .secrets; head --quiet --lines 1 secret *.key *.password node-1.crt")
    assert set(headers.split()) == {"$ANSIBLE_VAULT;1.1;AES256"}


@pytest.mark.parametrize("site", ["trixie"], indirect=True)
def test_the_guides_to_recovery_with_encrypted_secrets(site):
    operator = Operator(site, "current.deb")
    admin, reader = operator.admin, Reader(site)
    operator.play()
    operator.log_in()
    admin.run("echo sesame > ~/vault; export ANSIBLE_VAULT_PASSWORD_FILE=~/vault")
    admin.run("ansible-vault encrypt secret *.key *.password 2>&1; . ./cluster.env; bellwether put kept 1")

    # A reader who misses the step loses nothing, and is told the cause.
    with pytest.raises(AssertionError, match="--reset-root-password"):
        reader.follow("security: If root's password is lost")
    assert site["node-1"].run("head --lines 1 root.password").startswith("$ANSIBLE_VAULT")
    assert admin.run("head --lines 1 root.password").startswith("$ANSIBLE_VAULT")
    for node in NODES:
        site[node].run("sudo sh -c 'mv /var/lib/bellwether/old-* /var/lib/bellwether/data'")
    admin.run("rm -r all.db tmp.*")

    first, last = reader.sections["deployment: Work on a decrypted copy"]
    admin.pipe(first[1])
    reader.follow("security: If root's password is lost")
    reader.follow("recovery: Start the restored cluster")
    operator.secrets.add(admin.run("cat root.password"))
    admin.pipe(last[1])

    assert admin.run("bellwether get kept") == "1"
    assert plain_secrets(operator) == []
    operator.play()


def take_over_from_the_first_playbook(operator):
    operator.admin.run("tar -xf /files/first-playbook.tar")
    operator.playbook = "~/packaging/ansible/playbook.yml"
    operator.play(version="0.9.0")
    operator.log_in()
    operator.admin.run("cp -a ~/.secrets ~/older; sed -i 's/$/, DNS:kv.example.org/' node-1.ext")
    operator.play("--limit node-1")

    def state():
        backup = operator.site["backup"].run("systemctl show --property InvocationID bellwether-backup")
        return operator.processes(), operator.certificates(), backup

    before = state()
    operator.playbook = PLAYBOOK
    operator.play()
    assert state() == before


def run_with_older_secrets(operator):
    operator.admin.run("cp ~/older/node-1.* .")
    operator.play("--limit node-1", certificate_names=["192.0.2.99"])
    certificate = operator.certificates()["node-1"]
    assert "DNS:kv.example.org" in certificate and "IP Address:192.0.2.99" in certificate
    del operator.variables["bellwether_certificate_names"]


def misspell_a_variable_and_move_the_data(operator):
    before = operator.processes()
    operator.hosts = {"node-2": {"bellwether_setings": {}}}
    operator.play(fails_with="misspelling of bellwether_settings")
    operator.hosts = {"node-2": {"bellwether_settings": {"data_dir": "/srv/bellwether/data", "node_id": "two"}}}
    operator.play(fails_with="The service cannot write to /srv/bellwether/data")
    assert "Use another directory" in operator.output and "The playbook sets node_id" in operator.output
    assert operator.processes() == before

    Reader(operator.site).follow("deployment: Use another directory")
    settings = {"data_dir": "/srv/bellwether/data", "audit_log_file": "/srv/bellwether/audit.log"}
    operator.hosts = {"node-1": {"bellwether_settings": settings}}
    operator.play("--limit node-1")
    operator.site["node-1"].run("sudo test -e /srv/bellwether/audit.log")


def crash_the_backup(operator):
    backup = operator.site["backup"]
    drop_in = "/etc/systemd/system/bellwether-backup.service.d/crash.conf"
    backup.run(f"sudo mkdir $(dirname {drop_in})")
    # The first saves nothing, and the second saves each write before it dies.
    for fault in ["ExecStart=\\nExecStart=/bin/false", "RuntimeMaxSec=3"]:
        backup.run(f"printf '[Service]\\n{fault}\\n' | sudo tee {drop_in}")
        backup.run("sudo systemctl daemon-reload; sudo systemctl restart bellwether-backup")
        operator.play("--limit backup", fails_with="The backup does not keep running", wait_seconds=15)

    backup.run(f"sudo rm {drop_in}; sudo systemctl daemon-reload")
    operator.play("--limit backup", wait_seconds=60)


def turn_authentication_off(operator):
    operator.admin.run("bellwether auth disable")
    operator.play("--limit backup", fails_with="authentication is off, so this node refuses")
    operator.play("--limit node-1 --check", fails_with="does not confirm that authentication is on")
    for task in ["Start the node", "Inspect the nodes again, also beyond --limit", "Require a certificate that lasts"]:
        operator.play(f"--start-at-task '{task}'", fails_with="undefined")

    operator.site["node-3"].crash()
    operator.play("--limit node-2")
    assert operator.admin.run("bellwether auth status") == "enabled"


def test_habits_on_a_cluster_of_the_first_playbook(site):
    operator = Operator(site, "current.deb")
    take_over_from_the_first_playbook(operator)
    writer = Writer(operator.admin)

    for stage in [
        run_with_older_secrets,
        misspell_a_variable_and_move_the_data,
        crash_the_backup,
        turn_authentication_off,
    ]:
        stage(operator)
        writer.check()
