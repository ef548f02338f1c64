"""One cluster from its installation to its removal, by the guides, while a client writes."""

from guides import NODES, Reader
from playbook import Operator
from writer import Writer

ALL_READY = "bellwether status --all-ready"


def prepare(reader, hosts):
    for host in hosts:
        reader.site[host].run("ln -s /files/current.deb bellwether_1.deb")
    reader.follow("deployment: Install", hosts)
    reader.follow("deployment: Give each node a disk", [host for host in hosts if host.startswith("node")])


def secure(reader, writer):
    for section in ["Issue certificates", "Turn on TLS", "Give each application a user", "Rotate a password"]:
        reader.follow(f"security: {section}")
    reader.site["backup"].run("""
        sudo mkfs.ext4 -q /disk; sudo mkdir /var/lib/bellwether-backup
        echo '/disk /var/lib/bellwether-backup ext4 nofail' | sudo tee -a /etc/fstab
        sudo systemctl daemon-reload
    """)
    reader.follow("backups: Back up continuously")
    # A reader who repeats a section must not lose a credential.
    reader.follow("security: Issue certificates")
    reader.follow("backups: Back up continuously")
    reader.site["backup"].run("mountpoint /var/lib/bellwether-backup")
    reader.follow("deployment: Clients and load balancers")
    reader.follow("operations: Health checks")
    writer.check()


def maintain(reader, writer):
    site, admin = reader.site, writer.admin
    for host in [*NODES, "backup"]:
        site[host].reboot()
        admin.wait(ALL_READY)
    writer.check()

    def processes():
        return {site[node].run("systemctl show --property InvocationID bellwether") for node in NODES}

    before = processes()
    reader.follow("security: Renew certificates")
    for node in NODES:
        admin.wait(f"openssl s_client -connect {node}:4000 2>&1 | openssl x509 | cmp - {node}.crt")
    assert processes() == before
    reader.follow("operations: Rolling restart")
    assert processes().isdisjoint(before)

    for package in ["next", "current"]:
        before = processes()
        admin.run(f"ln -sf /files/{package}.deb bellwether.deb")
        reader.follow("upgrading: Upgrade node by node")
        assert processes().isdisjoint(before)
        writer.check()


def repair(reader, writer):
    node = reader.site["node-2"]
    node.crash()
    node.insert_empty_disk()
    node.boot()
    node.run("if systemctl is-active bellwether; then exit 1; fi; sudo test ! -e /var/lib/bellwether/data")
    reader.follow("recovery: Replace a disk")
    writer.check()

    reader.follow("recovery: Letting a node rejoin")
    writer.check()

    reader.follow("security: If root's password is lost")
    reader.follow("recovery: Start the restored cluster")
    writer.check()


def restore(reader, writer):
    saved = writer.acknowledged()
    last = max(saved, key=int)
    reader.site["backup"].wait(f"sudo bellwether get written/{last} --from /var/lib/bellwether-backup")
    reader.follow("recovery: Restore a backup")
    writer.excused |= writer.acknowledged() - saved
    reader.follow("recovery: Start the restored cluster")
    writer.check()


def replace_machines(reader, writer):
    reader.site.lose("node-3")
    prepare(reader, ["node-4"])
    reader.follow("operations: Replace a machine")
    writer.check(["node-1", "node-2", "node-4"])

    # After a linearizable read, the survivor has all these writes.
    replicated = writer.acknowledged()
    writer.admin.run("bellwether get greeting --endpoint https://node-1:4000")
    reader.site.lose("node-2", "node-4")
    prepare(reader, ["node-3", "node-5"])
    writer.excused |= writer.acknowledged() - replicated
    reader.follow("recovery: Permanent quorum loss", names={"node-4": "node-3"})
    writer.check(["node-1", "node-3", "node-5"])


def retire(reader, writer):
    reader.follow("deployment: Use another directory")
    writer.admin.wait(ALL_READY)
    reader.follow("operations: Remove a member", names={"node-4": "node-5"})
    writer.check(["node-1", "node-3"])

    for host, directory in [("node-3", "bellwether"), ("backup", "bellwether-backup")]:
        files = f"sudo find /var/lib/{directory} -type f"
        reader.follow("deployment: Uninstall", [host])
        assert reader.site[host].run(files)
        reader.follow("deployment: Delete the data", [host])
        assert not reader.site[host].run(files)


def test_the_life_of_a_cluster(site):
    reader = Reader(site)
    prepare(reader, ["admin", "backup", *NODES])
    reader.follow("deployment: Bootstrap a cluster")
    writer = Writer(site["admin"])
    writer.check()

    operator = Operator(site)
    operator.play(fails_with="that this playbook did not set up")

    for stage in [secure, maintain, repair, restore, replace_machines, retire]:
        stage(reader, writer)

    # The other test files run these sections.
    assert reader.unread == {
        "deployment: Install from the archive",
        "deployment: Set up a cluster with Ansible",
        "deployment: Work on a decrypted copy",
    }
