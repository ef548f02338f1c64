"""The Ansible playbook through the life of a cluster, while a client writes."""

from pathlib import Path

import pytest
from guides import NODES, Reader
from machines import ADDRESSES
from playbook import SHORTEN_CERTIFICATE, Operator
from test_life import restore
from writer import Writer

ROLE = Path("packaging/ansible/roles/bellwether")


def interrupt_the_first_run(operator):
    site = operator.site
    assert all(operator.play("--check").values())
    operator.play("--limit node-1,node-2", fails_with="a new one needs every host")
    operator.admin.run("test ! -e .secrets")

    # A check that fails on one host stops all.
    site["node-3"].run("sudo touch /var/lib/bellwether")
    operator.play(fails_with="Not a directory", wait_seconds=3)
    assert not any(operator.processes().values())

    # The other nodes start, and wait for this one, which finds a port taken.
    site["node-3"].run("sudo rm /var/lib/bellwether")
    operator.hosts = {"node-3": {"bellwether_settings": {"listen_metrics_urls": "http://0.0.0.0:22"}}}
    operator.play(fails_with="This node is not ready")
    operator.hosts = {}
    operator.play(wait_seconds=60)
    operator.log_in()


def change_settings(operator):
    before = operator.processes()
    operator.play("--check", fails_with="history_age", settings={"history_age": "7d"})
    operator.play(fails_with="history_age")
    changes = operator.play("--check", settings={"history_age_ms": "7d"})
    assert [host for host, count in sorted(changes.items()) if count] == NODES
    assert '+history_age_ms = "7d"' in operator.output
    assert not operator.restarted_since(before)

    # The check cannot know that this port is taken.
    operator.play(fails_with="is not ready", settings={"listen_metrics_urls": "http://0.0.0.0:22"}, wait_seconds=3)
    assert operator.restarted_since(before) == ["node-1"]
    operator.play(settings={"history_age_ms": "7d"}, wait_seconds=60)
    assert operator.restarted_since(before) == NODES


def upgrade(operator):
    before = operator.processes()
    operator.hosts = {"node-1": {"bellwether_package": "/files/current.deb"}}
    operator.play()
    assert operator.restarted_since(before) == ["node-1"]

    before, operator.hosts = operator.processes(), {}
    operator.play(package="/files/current.deb")
    assert operator.restarted_since(before) == NODES[1:]
    for host in [*NODES, "backup"]:
        operator.site[host].run("cmp /usr/bin/bellwether <(ssh admin cat /usr/bin/bellwether)")


def renew_with_one_node_down(operator):
    operator.site["node-3"].crash()
    operator.admin.run(SHORTEN_CERTIFICATE)
    before, settings = operator.processes(), operator.variables["bellwether_settings"]
    operator.play(fails_with="are no majority", settings={})
    operator.play(fails_with="This host was not reached", settings=settings)
    assert not operator.restarted_since(before)
    operator.admin.run(f"openssl x509 -in node-1.crt -checkend {300 * 24 * 3600}")
    operator.admin.wait("openssl s_client -connect node-1:4000 2>&1 | openssl x509 | cmp - node-1.crt")


def refill_an_emptied_host(operator):
    operator.site.lose("node-3")
    assert operator.site["node-3"].is_running()
    before = operator.processes()
    operator.play("--limit node-3")
    assert operator.restarted_since(before) == ["node-3"]


def move_to_another_machine(operator):
    operator.admin.run("cd; mv .secrets kept")
    operator.play(fails_with="secret is missing")
    operator.admin.run(
        "test ! -e .secrets; mkdir .secrets; cp kept/{ca.*,*.password} .secrets; openssl rand -hex 16 > .secrets/secret"
    )
    operator.play(fails_with="has another secret")
    operator.admin.run("rm -r .secrets; mv kept .secrets; cd .secrets")


def test_the_playbook_through_the_life_of_a_cluster(site):
    operator = Operator(site)
    interrupt_the_first_run(operator)
    writer = Writer(operator.admin)
    operator.changes_nothing()

    for stage in [change_settings, upgrade, renew_with_one_node_down, refill_an_emptied_host, move_to_another_machine]:
        stage(operator)
        writer.check()

    reader = Reader(site)
    restore(reader, writer)
    reader.follow("security: Renew certificates")

    operator.nodes.append("node-4")
    assert site["node-4"].is_running()
    operator.play()
    writer.check(operator.nodes)
    operator.changes_nothing("--check")
    operator.admin.run("bellwether doctor")

    for node in operator.nodes:
        site[node].run("sudo systemctl stop bellwether; sudo mv /var/lib/bellwether/{data,old}")
    operator.play(fails_with="no host that was reached has data")

    # On reinstalled nodes, either of these still tells of the cluster.
    for node in operator.nodes:
        site[node].run("sudo rm -r /etc/bellwether")
    operator.admin.run("mv cluster.env kept.env")
    operator.play(fails_with="no host that was reached has data")
    operator.admin.run("mv kept.env cluster.env")
    site["backup"].run("sudo systemctl stop bellwether-backup; sudo mv /var/lib/bellwether-backup{,.old}")
    operator.play(fails_with="no host that was reached has data")


@pytest.mark.parametrize("site", ["trixie"], indirect=True)
def test_the_playbook_after_changes_by_hand(site):
    operator = Operator(site, "current.deb")
    operator.play()
    operator.log_in()
    writer = Writer(operator.admin)

    operator.nodes[0], operator.hosts = "db-1", {"db-1": {"ansible_host": "node-1"}}
    operator.play(fails_with="This host has the data of node-1")
    operator.nodes[0] = "node-1"
    operator.admin.run("sed -i 's/$/, kv.example.org/' node-1.ext")
    operator.play(fails_with="each name must begin with DNS:")

    # The writer keeps using the former addresses. A learner that is down does not count for the quorum.
    operator.admin.run("bellwether member add --learner https://node-1:4999")
    operator.admin.run("bellwether auth disable; sed -i 's/ kv/ DNS:kv/' node-1.ext")
    operator.hosts = {node: {"ansible_host": ADDRESSES[node]} for node in NODES}
    operator.play()
    operator.admin.run("bellwether member remove node-1-4999")
    writer.check()
    assert operator.admin.run("bellwether auth status") == "enabled"
    assert "kv.example.org" in site["node-1"].run("openssl x509 -in /etc/bellwether/node.crt -noout -text")

    # This host was reinstalled, but has kept its disk.
    site["node-3"].run("sudo systemctl stop bellwether; sudo rm /etc/bellwether/* /usr/bin/bellwether")
    operator.play(fails_with="create an empty /etc/bellwether/ansible.state")
    site["node-3"].run("sudo touch /etc/bellwether/ansible.state")

    operator.admin.run("echo rotated-by-hand | bellwether user passwd backup")
    # The last release may not know the formats of this cluster, which then has no quorum.
    site["node-2"].run("sudo dpkg --install /files/released.deb")
    operator.play(fails_with="The user backup cannot log in")
    operator.admin.run("bellwether user list --user backup --password-file <(echo rotated-by-hand)")
    site["node-2"].run("cmp /usr/bin/bellwether <(ssh admin cat /usr/bin/bellwether)")

    operator.admin.run(f"echo rotated-by-hand > backup.password; {SHORTEN_CERTIFICATE}; rm ca.key")
    operator.play(fails_with="expires within 14 days")


def test_the_guide_leads_to_a_first_write(site):
    for host in [*NODES, "backup"]:
        assert site[host].is_running()
    site["admin"].run("cp /files/current.deb bellwether.deb")
    Reader(site).follow("deployment: Set up a cluster with Ansible")
    assert site["admin"].run("cat ~/inventory.yml") == Path("packaging/ansible/inventory.yml").read_text().strip()
    site["admin"].run("if bellwether get greeting --user root:guess; then exit 1; fi")

    # If the inventory is a directory, Ansible parses what the playbook has left there.
    site["admin"].run('mkdir ~/production; cp -r ~/inventory.yml "$PWD" ~/production')
    hosts = site["admin"].run("ansible all --list-hosts -i ~/production")
    assert sorted(hosts.split()[2:]) == ["backup", *NODES]


@pytest.mark.parametrize("site", ["trixie"], indirect=True)
def test_the_archive_with_certificates_of_a_company(site):
    [archive] = site["admin"].run("cd /files; ls *.tar.gz; cd").split()
    operator = Operator(site, archive)
    operator.admin.run(f"""
        mkdir .secrets company; cd company
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=Company -keyout ca.key -out ca.crt
        for node in {" ".join(NODES)}; do
            openssl req -newkey rsa:2048 -nodes -subj /CN=$node -keyout $node.key | openssl x509 -req -days 90 \\
                -extfile <(echo subjectAltName=DNS:$node) -CA ca.crt -CAkey ca.key -CAcreateserial -out $node.crt
        done
        cd
    """)
    operator.admin.run("cp company/ca.crt company/node-?.{crt,key} .secrets; cp company/node-1.crt .secrets/node-2.crt")
    operator.play(fails_with="node-2.crt is not a valid certificate")

    operator.admin.run("cp company/node-2.crt .secrets")
    operator.play()
    operator.changes_nothing()
    operator.admin.run("cd .secrets; test ! -e ca.key; grep -x '[*]' .gitignore")
    # The key of a former CA cannot sign, and must not cost the company's files.
    operator.admin.run("openssl genrsa -out ca.key; if sh issue-cert node-1; then exit 1; fi; rm ca.key")
    Reader(site).follow("security: Renew certificates")
    for node in NODES:
        operator.admin.run(
            f"ssh {node} sudo cat /etc/bellwether/node.{{crt,key}} | cmp - <(cat ~/company/{node}.{{crt,key}})"
        )


def test_the_role_alone_is_refused(site):
    admin = site["admin"]
    admin.run(
        "dpkg-deb --extract /files/current.deb unpacked; cp unpacked/usr/share/bellwether/ansible/inventory.yml ."
    )
    admin.run("echo '[{hosts: bellwether, gather_facts: false, roles: [bellwether]}]' > site.yml")
    roles = "ANSIBLE_ROLES_PATH=unpacked/usr/share/bellwether/ansible/roles"
    output = admin.run(f"{roles} ansible-playbook -i inventory.yml site.yml 2>&1 || echo refused")
    assert output.endswith("refused") and "import_playbook" in output, output


@pytest.mark.parametrize("site", ["trixie"], indirect=True)
def test_a_held_package_or_an_address_from_a_fact_changes_nothing(site):
    operator = Operator(site, "current.deb")
    operator.play()
    before = operator.processes()

    operator.hosts = {"node-2": {"bellwether_address": "{{ ansible_default_ipv4.address }}"}}
    operator.play(fails_with="bellwether_address of node-2")

    operator.hosts = {}
    site["node-1"].run("sudo apt-mark hold bellwether")
    operator.play(fails_with="Held packages", package="/files/next.deb")
    assert operator.processes() == before


def test_the_playbook_leaves_the_script_of_the_guide():
    # The lines before this one refuse encrypted files, which only the playbook supports.
    script = "".join((ROLE / "files/issue-cert").read_text().partition("set -eu\n")[1:])
    assert f"cat > issue-cert <<'END'\n{script}END\n" in Path("docs/guides/security.md").read_text()
