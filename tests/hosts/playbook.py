"""Runs the Ansible playbook on `admin`."""

import re

from guides import NODES

PLAYBOOK = "ansible-playbook -i ~/inventory.yml ~/unpacked/usr/share/bellwether/ansible/playbook.yml"


class Operator:
    def __init__(self, site, package="released.deb"):
        self.site, self.admin = site, site["admin"]
        self.nodes, self.variables = list(NODES), {"bellwether_package": f"/files/{package}"}
        self.hosts = {}
        for host in [*NODES, "backup"]:
            assert site[host].is_running()
        self.admin.run("export ANSIBLE_PIPELINING=true; dpkg-deb --extract /files/current.deb unpacked")

    def play(self, flags="", fails_with=None, **variables):
        """Returns the number of changes on each host."""
        self.variables |= {f"bellwether_{name}": value for name, value in variables.items()}
        inventory = {
            "bellwether": {"hosts": {node: self.hosts.get(node, {}) for node in self.nodes}},
            "bellwether_backup": {"hosts": {"backup": {}}},
            "all": {"vars": self.variables},
        }
        self.admin.run(f"cat > ~/inventory.yml <<'END'\n{inventory}\nEND")
        self.output = self.admin.run(f"{PLAYBOOK} -v --diff {flags} 2>&1 && echo succeeded || echo failed")
        assert self.output.endswith("failed" if fails_with else "succeeded"), self.output
        assert not fails_with or fails_with in self.output, self.output

        for secret in self.admin.run("cat ~/.secrets/{secret,*.password,*.key} 2>/dev/null || true").splitlines():
            assert secret not in self.output
        return {host: int(count) for host, count in re.findall(r"(?m)^(\S+) +: ok=\d+ +changed=(\d+)", self.output)}

    def changes_nothing(self, flags=""):
        before = self.processes()
        assert set(self.play(flags).values()) == {0}, self.output
        assert self.processes() == before

    def processes(self):
        command = "systemctl show --property InvocationID --value bellwether"
        return {node: self.site[node].run(command) for node in self.nodes if self.site[node].is_running()}

    def restarted_since(self, before):
        return [node for node, process in self.processes().items() if process != before.get(node)]
