"""An operator upgrades a cluster of the last release that has no authentication, without reading the changelog."""

import pytest
from guides import NODES, Reader
from test_installations import install
from writer import Writer

UPGRADE = "upgrading: Upgrade node by node"
NODE = """
sudo install -d -m 700 /var/lib/private/bellwether
sudo mkfs.ext4 -q /disk
echo '/disk /var/lib/private/bellwether ext4 nofail' | sudo tee -a /etc/fstab
sudo systemctl daemon-reload
sudo mount /var/lib/private/bellwether
echo the-secret-of-this-cluster | sudo tee /var/lib/private/bellwether/secret
sudo tee /etc/bellwether/node.toml <<END
node_id = "$(hostname -s)"
advertise_url = "http://$(hostname -s):4000"
peers = ["http://node-1:4000", "http://node-2:4000", "http://node-3:4000"]
data_dir = "/var/lib/bellwether/data"
cluster_secret_file = "/var/lib/bellwether/secret"
END
"""


@pytest.mark.parametrize("site", ["trixie"], indirect=True)
def test_the_upgrade_stops_at_the_first_node_and_names_the_step(site):
    admin = site["admin"]
    for host in ["admin", "backup", *NODES]:
        install(site[host], "released")
    for node in NODES:
        site[node].run(f"{NODE}sudo systemctl enable --now bellwether")
    admin.run("ln -s /files/current.deb bellwether.deb")
    admin.run("BELLWETHER_ENDPOINT=" + ",".join(f"http://{node}:4000" for node in NODES))
    admin.wait("bellwether status --all-ready")
    reader, writer = Reader(site), Writer(admin)

    def upgraded():
        return [node for node in NODES if site[node].run("dpkg-query --show bellwether").endswith("-2")]

    # The guide waits five minutes for each node.
    [(_, block)] = [it for it in reader.sections[UPGRADE] if it[0] == "sh"]
    output = admin.run(f"set +e; {{\n{block.replace('timeout 300', 'timeout 15')}}} 2>&1 | tail -n 8; true")
    assert "auth enable" in output and 'listen = "::"' in output, output
    assert upgraded() == ["node-1"]

    # The last release's commands keep working, even while the upgraded node leads.
    install(admin, "released")
    admin.run("bellwether leader move node-1")
    writer.check()

    for node in NODES:
        site[node].run("""sudo sed -i '1i listen = "::"' /etc/bellwether/node.toml""")
    site["node-1"].run("sudo systemctl restart bellwether")
    reader.follow(UPGRADE)
    assert upgraded() == NODES
    writer.check()
