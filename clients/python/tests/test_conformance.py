"""One script of faults for the command line, the Rust client and both Python clients.

Each client holds a lock, a watch and a view. It prints `lock held`, `watch VALUE` and `view VALUE`, or one of these
three names and `error`. After each fault, all twelve must be current within five seconds. Only a paused node, a deleted
lock key and a rollback may be reported as an error instead.

`TEST_PREVIOUS_RELEASE` adds the rollback to that program. `tests/deployment/upgrade` sets it.
"""

import json
import os
import signal
import ssl
import subprocess
import sys
import threading
import time
from pathlib import Path

import bellwether
import httpx
import pytest
from launcher import Launcher
from testkit import DEADLINE_SECONDS, eventually

CLIENTS = ("cli", "rust", "blocking", "asyncio")
PROMISED_SECONDS = 5
TOKEN_SECONDS = 6
CERTIFICATES = [
    "ca.crt",
    *(f"{name}.{kind}" for name in ("node-1", "node-2", "node-3", "root") for kind in ("crt", "key")),
]


class Stage:
    """Three nodes with TLS and authentication, and the last thing that each client has said."""

    def __init__(self, directory):
        flags = """--listen 127.0.0.1 --cert-file {name}.crt --key-file {name}.key --trusted-ca-file ca.crt
            --peer-cert-file {name}.peer.crt --peer-key-file {name}.peer.key --peer-trusted-ca-file peer-ca.crt"""
        self.directory, self.program = directory, os.environ["BELLWETHER"]
        ttl = f"--auth-token-ttl={TOKEN_SECONDS}"
        self.nodes = Launcher(self.program, directory, *flags.split(), ttl, scheme="https")
        self.endpoints = ",".join(self.nodes.urls.values())
        self.clients, self.said, self.value = [], {}, 0
        files = {"CACERT": "ca.crt", "CERT": "root.crt", "KEY": "root.key", "ENDPOINT": self.endpoints}
        self.env = os.environ | {f"BELLWETHER_{name}": it for name, it in files.items()}
        self.env["XDG_CONFIG_HOME"] = str(directory)

    def cli(self, *words):
        subprocess.run([self.program, *words], cwd=self.directory, env=self.env, input=b"secret", check=True)

    def tls(self):
        context = ssl.create_default_context(cafile=self.directory / "ca.crt")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.load_cert_chain(self.directory / "root.crt", self.directory / "root.key")
        return context

    def operator(self):
        files = {"cacert": "ca.crt", "cert": "root.crt", "key": "root.key"}
        files = {name: self.directory / file for name, file in files.items()}
        return bellwether.Client(self.endpoints, user="root", password="secret", timeout=DEADLINE_SECONDS, **files)

    def await_ready(self):
        self.nodes.start(tls=self.tls())

    def restart_all(self, program=None):
        for number in self.nodes.names:
            self.nodes.stop(number)
            self.nodes.spawn(number, program)
            self.await_ready()

    def follow(self, client, *command, part=None, **variables):
        """Starts a client. A command of the command line is one `part`, and says only its value or its error."""
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE if part else None}
        process = subprocess.Popen(command, cwd=self.directory, env=self.env | variables, text=True, **pipes)
        self.clients.append(process)

        def listen(stream, prefix):
            for line in stream:
                print(client, prefix + line, end="")
                name, word, *_ = (prefix + line).split()
                self.said[client, name] = word

        streams = [(process.stdout, f"{part} "), (process.stderr, f"{part} error ")] if part else [(process.stdout, "")]
        for arguments in streams:
            threading.Thread(target=listen, args=arguments, daemon=True).start()

    def write(self):
        self.value += 1
        with self.operator() as operator:
            operator.put("config/n", self.value)

    def expect(self, fault, lock=("held",), others=(), seconds=PROMISED_SECONDS):
        self.write()

        def wrong():
            allowed = {"lock": lock, "watch": (str(self.value), *others), "view": (str(self.value), *others)}
            said = {(client, part): self.said.get((client, part)) for client in CLIENTS for part in allowed}
            return {who: word for who, word in said.items() if word not in allowed[who[1]]}

        try:
            eventually(lambda: not wrong(), seconds)
        except AssertionError:
            pytest.fail(f"after {fault}, with the value {self.value}: {wrong()}")

        # A holder that has said nothing must really have its lock.
        with self.operator() as operator:
            for client in CLIENTS:
                assert operator.list(f"locks/{client}/") or eventually(
                    lambda client=client: self.said[client, "lock"] == "error", seconds
                )


@pytest.fixture
def stage(tmp_path):
    stage = Stage(tmp_path)
    yield stage
    for process in stage.clients:
        process.kill()
        process.wait()
    stage.nodes.close()
    print(*(log.read_text() for log in sorted(tmp_path.glob("*.log"))), sep="\n")


def start_cluster(stage):
    stage.cli("certs", ".")
    # A new cluster uses the newest format at once, so only an upgraded one can be rolled back.
    previous = os.environ.get("TEST_PREVIOUS_RELEASE")
    for number in (1, 2, 3):
        stage.nodes.spawn(number, previous)
    stage.await_ready()
    if previous:
        stage.restart_all()
    stage.cli("auth", "enable")
    stage.write()


def start_clients(stage):
    (stage.directory / "password").write_text("secret")
    (stage.directory / "template").write_text('{{ get("config/n") }}\n')
    # The command line and the Rust client have only a token, so they cannot log in again.
    stage.cli("login", "--user=root", "--password-file=password")
    [login] = json.loads((stage.directory / "bellwether/logins.json").read_text()).values()

    stage.follow("cli", stage.program, "lock", "cli", "--", "sh", "-c", "echo held; exec sleep 1000", part="lock")
    stage.follow("cli", stage.program, "watch", "config/", "--output=raw", part="watch")
    stage.follow("cli", stage.program, "template", "template", "--watch", part="view")
    stage.follow("rust", Path(os.environ["TARGET"]) / "debug/examples/conformance", stage.endpoints, login["token"])
    for form in ("blocking", "asyncio"):
        script = Path(__file__).with_name("conformance.py")
        stage.follow(form, sys.executable, script, form, BELLWETHER_USER="root", BELLWETHER_PASSWORD_FILE="password")

    # A watch does not say that it has begun, but it prints the changes from then on.
    eventually(lambda: stage.write() or len(stage.said) == 3 * len(CLIENTS), interval=0.2)


def compact(stage):
    """Compacts changes that no client follows, and breaks every connection before they follow another."""
    with stage.operator() as operator:
        revision = [operator.put("other", number) for number in range(3)][-1]
    with httpx.Client(verify=stage.tls(), trust_env=False) as http:
        url = f"{stage.endpoints.split(',')[0]}/v1/compact?revision={revision}&forward=true"
        http.post(url, auth=("root", "secret")).raise_for_status()
    stage.restart_all()


def pause_each(stage):
    """Every client is connected to one of them."""
    for node in stage.nodes.running.values():
        node.send_signal(signal.SIGSTOP)
        stage.expect("a pause", others=("error",))
        node.send_signal(signal.SIGCONT)
        stage.await_ready()


def renew_ca(stage):
    stage.cli("certs", "new")
    for name in CERTIFICATES:
        (stage.directory / "new" / name).replace(stage.directory / name)
    stage.await_ready()
    stage.restart_all()


def outlive_tokens(stage):
    """A restarted node accepts only a token that was made within its time to live."""
    time.sleep(TOKEN_SECONDS + 1)
    stage.restart_all()


def test_each_client_is_current_again_or_reports_an_error(stage):
    start_cluster(stage)
    start_clients(stage)
    stage.expect("the start")

    for fault in (Stage.restart_all, compact, pause_each, renew_ca, outlive_tokens):
        fault(stage)
        stage.expect(fault.__name__)

    if previous := os.environ.get("TEST_PREVIOUS_RELEASE"):
        stage.restart_all(previous)
        stage.expect("a rollback", lock=("held", "error"), others=("error",))

    with stage.operator() as operator:
        operator.delete_prefix("locks/")
    stage.expect("the deletion of the locks", lock=("error",), others=("error",) if previous else ())
