"""Single hosts. A single node cannot fetch its data again, so a start on the wrong directory shows."""

import pytest
from guides import Reader

UNITS = "bellwether bellwether-backup"
BACKUPS = "/var/lib/bellwether-backup"

# As the comments in the units of 0.7.0 describe it.
CREDENTIALS = """
bellwether certs
echo change-me > password
sudo install -m 600 certs/node-1.crt certs/node-1.key password /etc/bellwether/
sudo install -m 644 certs/ca.crt /etc/bellwether/
sudo install -m 644 -D /dev/stdin /etc/systemd/system/bellwether.service.d/override.conf <<END
[Service]
LoadCredential=node.crt:/etc/bellwether/node-1.crt
LoadCredential=node.key:/etc/bellwether/node-1.key
Environment=BELLWETHER_CERT_FILE=%d/node.crt BELLWETHER_KEY_FILE=%d/node.key
LogsDirectory=bellwether
END
sudo install -m 644 -D /dev/stdin /etc/systemd/system/bellwether-backup.service.d/override.conf <<END
[Service]
Environment=BELLWETHER_ENDPOINT=https://localhost:4000 BELLWETHER_CACERT=/etc/bellwether/ca.crt
LoadCredential=password:/etc/bellwether/password
Environment=BELLWETHER_USER=root BELLWETHER_PASSWORD_FILE=%d/password
END
echo 'audit_log_file = "/var/log/bellwether/audit.log"' | sudo tee -a /etc/bellwether/node.toml
sudo systemctl daemon-reload
sudo systemctl start bellwether
BELLWETHER_ENDPOINT=https://localhost:4000 BELLWETHER_CACERT=certs/ca.crt
until bellwether status --ready; do sleep 1; done
bellwether auth enable < password
BELLWETHER_USER=root BELLWETHER_PASSWORD_FILE=password
"""


def install(host, package):
    host.run(f"sudo apt-get install --quiet=2 --yes --allow-downgrades /files/{package}.deb")


def install_archive(site):
    site["node-1"].run("ln -s /files/*.tar.gz .")
    Reader(site).follow("deployment: Install from the archive", ["node-1"])


def mount(host, volume):
    host.run(f"""
        sudo mkfs.ext4 -q /disk
        sudo mkdir -p /var/lib/private/bellwether
        sudo ln -s private/bellwether /var/lib/
        sudo mkdir -p {volume}
        echo '/disk {volume} ext4 defaults' | sudo tee -a /etc/fstab
        sudo systemctl daemon-reload
        sudo mount {volume}
    """)


def count_to(host, count):
    """The node has kept all earlier increments, and the backup has both the first and a new one."""
    host.wait("bellwether status --ready")
    host.run(f"sudo systemctl restart bellwether-backup; bellwether incr count; sudo touch {BACKUPS}/.seen-{count}")
    assert host.run("bellwether get count") == str(count)
    host.wait(f"sudo bellwether get count --from {BACKUPS} | grep -x {count}")
    assert host.run(f"sudo test -e {BACKUPS}/.seen-1; sudo bellwether get count --from {BACKUPS} --at 2") == "1"


@pytest.mark.parametrize("volume", ["private/bellwether", "bellwether/data", "private/bellwether-backup"])
def test_an_upgrade_and_its_rollback_keep_keys_and_backups(site, volume):
    host = site["node-1"]
    install(host, "0.7.0")
    mount(host, f"/var/lib/{volume}")
    if volume == "bellwether/data":
        # On Debian 13, the old unit starts with this volume only if an older systemd has chosen the directory's owner.
        host.run("sudo chown -R 62000:62000 /var/lib/private/bellwether")
    host.run(CREDENTIALS + f"sudo systemctl enable {UNITS}")
    count_to(host, 1)

    install(host, "current")
    count_to(host, 2)
    host.reboot()
    count_to(host, 3)

    install(host, "released")
    count_to(host, 4)
    host.reboot()
    count_to(host, 5)


@pytest.mark.parametrize(
    ("volume", "directory", "drop_in"),
    [
        ("/var/lib/private/kv", "/var/lib/kv", "StateDirectory=kv"),
        ("/srv/kv", "/srv/kv", "ReadWritePaths=/srv/kv SupplementaryGroups=ops"),
    ],
    ids=["state", "group"],
)
def test_a_directory_from_a_drop_in_keeps_working(site, volume, directory, drop_in):
    host = site["node-1"]
    install(host, "0.7.0")
    mount(host, volume)
    host.run(f"""
        sudo install -d -m 770 -g ops {volume}
        printf '%s\\n' '[Service]' {drop_in} | sudo install -D /dev/stdin /etc/systemd/system/bellwether.service.d/a.conf
        echo 'data_dir = "{directory}/data"' | sudo tee /etc/bellwether/node.toml
        sudo systemctl daemon-reload
        sudo systemctl start bellwether
    """)
    count_to(host, 1)
    for count, package in enumerate(["current", "released"], 2):
        install(host, package)
        count_to(host, count)


def test_the_archive_replaces_running_units(site):
    host = site["node-1"]
    install(host, "0.7.0")
    host.run(CREDENTIALS)
    count_to(host, 1)

    install_archive(site)
    host.run("grep ^bellwether: /etc/passwd; sudo systemctl restart bellwether")
    count_to(host, 2)

    # As after a new installation of the system beside the old volume.
    host.run(f"sudo systemctl stop {UNITS}; sudo rm /var/lib/bellwether {BACKUPS}; sudo systemctl start bellwether")
    count_to(host, 3)


def test_the_archive_on_a_new_host(site):
    host = site["node-1"]
    install_archive(site)
    host.run("sudo touch /etc/bellwether/node.toml; sudo systemctl start bellwether")
    count_to(host, 1)
    assert host.run(f"stat -c %U:%a /var/lib/bellwether {BACKUPS}") == "bellwether:700\nbellwether-backup:700"


def test_the_chapter_on_the_installed_program(site):
    host = site["node-1"]
    install(host, "current")
    host.run(r"""
        bellwether up --election lowest-id &>up.log &
        says() { until curl --silent "localhost:$1" | grep "$2"; do sleep 0.2; done; }
        says 4001/status '"role":"leader"'
        says 4002/status '"leaderId":"node-1"'
        says 4003/status '"leaderId":"node-1"'
        curl --fail -X PUT localhost:4001/key/name -d '"Alice"'
        says 4002/key/name Alice
        curl -X PUT localhost:4002/key/test -d '"should fail"' | grep 'Not the leader'
        bellwether node stop node-1
        says 4002/status '"role":"leader"'
        curl --fail -X PUT localhost:4002/key/newleader -d '"node-2"'
        bellwether node start node-1
        says 4001/status '"role":"follower"'
        says 4001/key/newleader '"value":"node-2"'
    """)
