"""Hosts with Debian and systemd, as containers on one bridge. They need the namespaces of `confine`."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from testkit import eventually

PLACE = Path(os.environ.get("HOSTS", "target/hosts")).absolute()
NAMES = ["admin", "backup", "node-1", "node-2", "node-3", "node-4", "node-5"]
ADDRESSES = {name: f"192.0.2.{number}" for number, name in enumerate(NAMES, 1)}
# Not in /dev, because systemd ignores such entries of /etc/fstab in a container.
DISK = "/disk"
COMMAND_SECONDS = 180
# One run of the playbook updates all hosts.
PLAY_SECONDS = 400

FIRST_BOOT = r"""
useradd --create-home --shell /bin/bash --password '*' ops
echo 'ops ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/ops
install -d -o ops -m 700 /home/ops/.ssh
install -o ops -m 600 /etc/ssh/ssh_host_ed25519_key /home/ops/.ssh/id_ed25519
cp /etc/ssh/ssh_host_ed25519_key.pub /home/ops/.ssh/authorized_keys
echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" > /etc/ssh/ssh_known_hosts
echo 'KexAlgorithms curve25519-sha256' > /etc/ssh/ssh_config.d/quick.conf
rm -f /etc/systemd/system/timers.target.wants/* /etc/systemd/system/multi-user.target.wants/haproxy.service
# One of the two systems gets uutils' install, as current Ubuntu has it.
if grep -q trixie /etc/os-release; then ln -s /files/install /usr/local/bin/; fi
: > /etc/resolv.conf
: > /etc/machine-id
"""

# Each script continues with the variables and the directory of the one before, as in one terminal.
TERMINAL = r"""
cd; set -e -a -o pipefail
[ ! -f .variables ] || source .variables
cd "$PWD"
trap 'export -p > ~/.variables.$$; mv ~/.variables.$$ ~/.variables' EXIT
"""


def sh(script):
    return subprocess.check_output(["sh", "-ec", script], text=True).strip()


class Host:
    def __init__(self, name, suite):
        self.name = name
        self.tree = PLACE / suite
        self.dir = Path(tempfile.mkdtemp(dir="/run"))
        self.root = self.dir / "root"
        self.process = None
        self.disk = None

        # A host that replaces another gets its MAC address, which the others still have in their caches.
        link = self.dir.name
        sh(f"""
            cd {self.dir}; mkdir upper work root
            mount -t overlay none -o lowerdir={self.tree},upperdir=upper,workdir=work root
            ip netns add {link}
            ip link add {link} up master hub type veth peer eth0 netns {link}
            ip -n {link} address add {ADDRESSES[name]}/24 dev eth0
            ip -n {link} link set eth0 address 02:00:00:00:00:{NAMES.index(name):02x} up
            ip -n {link} link set lo up
        """)
        known = "".join(f"{address} {host}\n" for host, address in ADDRESSES.items())
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{known}")
        (self.root / "etc/hostname").write_text(f"{name}\n")
        subprocess.run(["chroot", self.root, "sh", "-ec", FIRST_BOOT], check=True)
        self.insert_empty_disk()

    def insert_empty_disk(self):
        with tempfile.NamedTemporaryFile(dir=self.dir) as image:
            image.truncate(4 << 30)
            device = sh(f"losetup --find --show {image.name}")
        # A device that is detached while it is open goes away with its last user, even if this process is killed.
        if self.disk:
            self.disk.close()
        self.disk = Path(device).open("rb")  # noqa: SIM115
        sh(f"losetup --detach {device}")

    def boot(self):
        self.cgroup = Path(tempfile.mkdtemp(dir="/sys/fs/cgroup"))
        self.cgroup.chmod(0o755)
        # The tree's own systemd-nspawn, because this machine need not have systemd.
        loader = next(self.tree.glob("usr/lib/*-linux-gnu/ld-linux*"))
        script = f"""
            echo 0 > {self.cgroup}/cgroup.procs
            exec {loader} --library-path {loader.parent}/systemd:{loader.parent} {self.tree}/usr/bin/systemd-nspawn \
                --boot --directory={self.root} --machine={self.name} --register=no --keep-unit --link-journal=no \
                --resolv-conf=off --timezone=off --console=read-only --quiet \
                --network-namespace-path=/run/netns/{self.dir.name} \
                --bind={self.disk.name}:{DISK} --bind-ro={PLACE}/files:/files
        """
        self.process = subprocess.Popen(["sh", "-ec", script], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

        def has_booted():
            state = subprocess.run(self.command("systemctl is-system-running"), capture_output=True, check=False)
            return state.stdout.strip() in (b"running", b"degraded")

        eventually(has_booted, ignoring=(OSError, IndexError), interval=0.5)

    def reboot(self):
        subprocess.run(self.command("sudo systemctl reboot"), check=False)
        assert self.process.wait(COMMAND_SECONDS) == 133, "systemd-nspawn reports a reboot with this code"
        self.boot()

    def crash(self):
        if self.is_running():
            os.kill(self.init(), 9)
            self.process.wait(COMMAND_SECONDS)

    def destroy(self):
        self.crash()
        self.disk.close()
        sh(f"ip link delete {self.dir.name}; ip netns delete {self.dir.name}; umount --lazy {self.root}")
        shutil.rmtree(self.dir)

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def init(self):
        return min(map(int, (self.cgroup / "payload/init.scope/cgroup.procs").read_text().split()))

    def command(self, script):
        """The command line that runs the script on this host, as an ordinary user."""
        user = "setpriv --reuid=ops --regid=ops --init-groups --reset-env"
        return [*f"nsenter --all --target {self.init()} {user} bash -c".split(), script]

    def pipe(self, script):
        """As in a terminal without bracketed paste, a command that reads its input swallows the lines after it."""
        printed = self.run(f"{script}\necho the end", is_piped=True)
        assert printed.endswith("the end"), f"on {self.name}, a command has swallowed the rest of: {script}"

    def run(self, script, is_piped=False):
        """Returns the standard output. Fails at the first command that fails."""
        print(f"{self.name}$ {script.strip()}", flush=True)
        done = subprocess.run(
            self.command("exec bash" if is_piped else TERMINAL + script),
            input=TERMINAL + script if is_piped else "",
            stdout=subprocess.PIPE,
            stderr=1,
            text=True,
            timeout=PLAY_SECONDS if "ansible-playbook" in script else COMMAND_SECONDS,
            check=False,
        )
        print(done.stdout[-2000:], flush=True)
        assert done.returncode == 0, f"on {self.name}: {script}"
        return done.stdout.strip()

    def wait(self, condition):
        self.run(f"until {condition}; do sleep 1; done")


class Site(dict):
    """Hosts by their names. Each boots when it is first used."""

    def __init__(self, suite):
        super().__init__()
        self.suite = suite

    def __missing__(self, name):
        self[name] = Host(name, self.suite)
        self[name].boot()
        return self[name]

    def lose(self, *names):
        for name in names:
            self.pop(name).destroy()
