"""Runs the Ansible playbook on `admin`."""

import base64
import re

from guides import NODES

PLAYBOOK = "~/unpacked/usr/share/bellwether/ansible/playbook.yml"
SHORTEN_CERTIFICATE = (
    "openssl req -new -key node-1.key -subj /CN=node-1"
    " | openssl x509 -req -extfile node-1.ext -days 9 -CA ca.crt -CAkey ca.key -CAcreateserial -out node-1.crt"
)


class Operator:
    def __init__(self, site, package="released.deb"):
        self.site, self.admin = site, site["admin"]
        self.nodes, self.variables = list(NODES), {"bellwether_package": f"/files/{package}"}
        self.hosts = {}
        self.playbook = PLAYBOOK
        # Each line of the secrets that were ever seen in plain text, also as it travels to the hosts.
        self.secrets = set()
        for host in [*NODES, "backup"]:
            assert site[host].is_running()
        self.admin.run("export ANSIBLE_PIPELINING=true; dpkg-deb --extract /files/current.deb unpacked")

    def log_in(self):
        self.admin.run("sudo apt-get install --quiet=2 --yes /files/current.deb; cd ~/.secrets; . ./cluster.env")

    def play(self, flags="", fails_with=None, **variables):
        """Returns the number of changes on each host."""
        self.variables |= {f"bellwether_{name}": value for name, value in variables.items()}
        inventory = {
            "bellwether": {"hosts": {node: self.hosts.get(node, {}) for node in self.nodes}},
            "bellwether_backup": {"hosts": {"backup": {}}},
            "all": {"vars": self.variables},
        }
        self.admin.run(f"cat > ~/inventory.yml <<'END'\n{inventory}\nEND")
        self.output = self.admin.run(f"{self.command(flags)} 2>&1 && echo succeeded || echo failed")
        assert self.output.endswith("failed" if fails_with else "succeeded"), self.output
        assert not fails_with or fails_with in self.output, self.output

        self.remember_secrets()
        assert not [secret for secret in self.secrets if secret in self.output]
        return {host: int(count) for host, count in re.findall(r"(?m)^(\S+) +: ok=\d+ +changed=(\d+)", self.output)}

    def command(self, flags=""):
        return f"ansible-playbook -i ~/inventory.yml {self.playbook} -v --diff {flags}"

    def remember_secrets(self):
        for file in (self.admin.root / "home/ops/.secrets").glob("*"):
            if file.name == "secret" or file.suffix in (".key", ".password"):
                text = file.read_text()
                if not text.startswith("$ANSIBLE_VAULT"):
                    self.secrets |= {line for line in text.splitlines() if len(line) > 12 and "-----" not in line}
                    self.secrets.add(base64.b64encode(text.encode()).decode())

    def certificates(self):
        return {node: self.site[node].run("openssl x509 -in /etc/bellwether/node.crt -text") for node in self.nodes}

    def changes_nothing(self, flags=""):
        before = self.processes()
        assert set(self.play(flags).values()) == {0}, self.output
        assert self.processes() == before

    def processes(self):
        command = "systemctl show --property InvocationID --value bellwether"
        return {node: self.site[node].run(command) for node in self.nodes if self.site[node].is_running()}

    def restarted_since(self, before):
        return [node for node, process in self.processes().items() if process != before.get(node)]
