"""Today's procedures on a cluster that was set up by the guides of 0.7.0."""

from guides import NODES, Reader
from test_installations import install
from writer import Writer

NODE = """
sudo install -d -m 700 /var/lib/private/bellwether
sudo mkfs.ext4 -q /disk
echo '/disk /var/lib/private/bellwether ext4 nofail' | sudo tee -a /etc/fstab
sudo systemctl daemon-reload
sudo mount /var/lib/private/bellwether
echo the-secret-of-this-cluster | sudo tee /var/lib/private/bellwether/secret
sudo tee /etc/bellwether/node.toml <<END
node_id = "$(hostname -s)"
advertise_url = "$scheme://$(hostname -s):4000"
peers = ["$scheme://node-1:4000", "$scheme://node-2:4000", "$scheme://node-3:4000"]
data_dir = "/var/lib/bellwether/data"
cluster_secret_file = "/var/lib/bellwether/secret"
END
"""
# As the comment in the unit of 0.7.0 describes it.
TLS = """
sudo mkdir -p /etc/bellwether/tls /etc/systemd/system/bellwether.service.d
for kind in crt key; do ssh -n admin cat $(hostname -s).$kind | sudo tee /etc/bellwether/tls/node.$kind >/dev/null; done
sudo chmod 600 /etc/bellwether/tls/*
sudo tee /etc/systemd/system/bellwether.service.d/override.conf <<END
[Service]
LoadCredential=node.crt:/etc/bellwether/tls/node.crt
LoadCredential=node.key:/etc/bellwether/tls/node.key
Environment=BELLWETHER_CERT_FILE=%d/node.crt
Environment=BELLWETHER_KEY_FILE=%d/node.key
END
sudo systemctl daemon-reload
"""
CERTIFICATES = """
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=CA -keyout ca.key -out ca.crt
for node in node-1 node-2 node-3; do
    openssl req -newkey rsa:2048 -nodes -subj /CN=$node -keyout $node.key \\
        | openssl x509 -req -extfile <(echo subjectAltName=DNS:$node) -CA ca.crt -CAkey ca.key -out $node.crt
done
BELLWETHER_CACERT=$PWD/ca.crt
"""
MOVE = "versions: Move the secret and the certificate"


def upgraded_cluster(site, scheme):
    admin = site["admin"]
    install(admin, "current")
    admin.run(CERTIFICATES if scheme == "https" else ":")
    for node in NODES:
        install(site[node], "0.7.0")
        site[node].run(f"scheme={scheme}{NODE}{TLS if scheme == 'https' else ''}sudo systemctl enable --now bellwether")
    admin.run("BELLWETHER_ENDPOINT=" + ",".join(f"{scheme}://{node}:4000" for node in NODES))
    admin.wait("bellwether status --all-ready")
    admin.run("echo change-me | tee root.password | bellwether auth enable")
    admin.run("BELLWETHER_USER=root BELLWETHER_PASSWORD_FILE=$PWD/root.password")

    reader, writer = Reader(site), Writer(admin)
    for node in NODES:
        install(site[node], "current")
        admin.wait("bellwether status --all-ready")
    reader.follow(MOVE)
    writer.check()
    return reader, writer


def test_turning_tls_on_and_replacing_a_disk(site):
    reader, writer = upgraded_cluster(site, "http")
    reader.follow("security: Issue certificates")
    reader.follow("security: Turn on TLS")
    writer.check()

    site["node-2"].crash()
    site["node-2"].insert_empty_disk()
    site["node-2"].boot()
    reader.follow("recovery: Replace a disk")
    writer.check()


def test_renewing_certificates(site):
    reader, writer = upgraded_cluster(site, "https")
    reader.follow("security: Issue certificates")
    # A second run must not bring the old certificates back.
    reader.follow(MOVE)
    reader.follow("security: Renew certificates")
    for node in NODES:
        writer.admin.wait(f"openssl s_client -connect {node}:4000 2>&1 | openssl x509 | cmp - {node}.crt")
    writer.check()
