"""Three instances of gunicorn behind nginx take good and bad releases as in the guide, and no request fails."""

import contextlib
import itertools
import os
import re
import ssl
import subprocess
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from launcher import Launcher, spawn_logged, tail
from programs import require
from testkit import ROOT, eventually, free_ports

GUIDE = (ROOT / "docs/guides/configuration-from-git.md").read_text()
CLIENTS = 4
REQUEST_INTERVAL_SECONDS = 0.02

# The file `databases` stands for the world: it has a line for each host and password that work.
APP = """
import os, pathlib
POOL = int(os.environ["DB_POOL"])
DATABASE = f"{os.environ['DB_HOST']} {os.environ['DB_PASSWORD']}"

def app(request, respond):
    body = request["wsgi.input"].read()
    works = DATABASE in pathlib.Path("databases").read_text().splitlines()
    respond("200 OK" if works else "500 No Database", [])
    return [f"{DATABASE} {POOL}".encode(), body]
"""


def block(word):
    return next(block for block in re.findall(r"```\w+\n(.*?)```", GUIDE, re.DOTALL) if word in block)


class Site:
    def __init__(self, place, stack):
        self.place = place
        self.stack = stack
        self.port, *self.ports = free_ports(4)
        self.env = os.environ | {"PATH": f"{place}:{os.environ['PATH']}:/usr/sbin", "HOME": str(place)}
        (place / "bellwether").symlink_to(os.path.abspath(os.environ["BELLWETHER"]))

    def sh(self, script, user=None):
        return subprocess.run(
            ["sh", "-ec", script], cwd=self.place, env=self.login(user), capture_output=True, text=True, check=False
        )

    def login(self, user):
        file = f"{self.place}/.bellwether-passwords/{user}"
        return self.env | ({"BELLWETHER_USER": user, "BELLWETHER_PASSWORD_FILE": file} if user else {})

    def spawn(self, name, script, user):
        process = spawn_logged(["sh", "-c", f"exec {script}"], self.place / f"{name}.log", self.login(user))
        self.stack.callback(process.wait)
        self.stack.callback(process.terminate)

    def start_cluster(self):
        self.sh("bellwether certs").check_returncode()
        files = {"cert": "{name}.crt", "key": "{name}.key", "peer-cert": "{name}.peer.crt"}
        files |= {"peer-key": "{name}.peer.key", "peer-trusted-ca": "peer-ca.crt"}
        flags = [f"--{flag}-file=certs/{file}" for flag, file in files.items()]
        nodes = Launcher(os.environ["BELLWETHER"], self.place, *flags, scheme="https")
        self.stack.enter_context(contextlib.closing(nodes))
        ca = self.place / "certs/ca.crt"
        nodes.start(tls=ssl.create_default_context(cafile=ca))
        self.env |= {"BELLWETHER_ENDPOINT": ",".join(nodes.urls.values()), "BELLWETHER_CACERT": str(ca)}
        granted = self.sh(block("auth enable"))
        assert granted.returncode == 0, granted

    def start_service(self):
        (self.place / "app.py").write_text(APP)
        for port in self.ports:
            self.spawn(
                f"web-{port}",
                f"""bellwether run config/prod/web/ --watch --group prod/web --ready-timeout 20s \
                    --ready 'curl -fsS --noproxy "*" 127.0.0.1:{port}/health' \
                    --register services/web/{port} 127.0.0.1:{port} --string -- gunicorn -b 127.0.0.1:{port} app:app""",
                "web",
            )
        eventually(lambda: self.sh("bellwether rollout prod/", "releaser").stdout.count("current") == 3, 60)

        (self.place / "web.tmpl").write_text(block("max_fails=0"))
        self.sh("bellwether template web.tmpl --file web.conf", "proxy").check_returncode()
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        (self.place / "nginx.conf").write_text(
            f"""daemon off; pid nginx.pid; error_log stderr; events {{}}
            http {{
                access_log off; {" ".join(f"{kind}_temp_path {kind};" for kind in kinds)} include web.conf;
                server {{ listen 127.0.0.1:{self.port}; location / {{ proxy_pass http://web; }} }}
            }}"""
        )
        nginx = f"nginx -p {self.place} -c nginx.conf"
        self.spawn("nginx", nginx, None)
        eventually(self.answer, ignoring=(httpx.TransportError,))
        self.spawn("template", f"bellwether template web.tmpl --file web.conf --watch -- {nginx} -s reload", "proxy")

    def answer(self, port=None):
        return httpx.get(f"http://127.0.0.1:{port or self.port}/", trust_env=False).text

    def apply(self, host, password, pool):
        """Returns the revision."""
        (self.place / "web.yaml").write_text(f"web: {{db: {{host: {host}, password: {password}, pool: {pool}}}}}")
        applied = self.sh("bellwether apply web.yaml --into config/prod/ --yes", "releaser")
        return re.search(r"ok revision (\d+)", applied.stdout)[1]

    def expect(self, code, answer, flags=""):
        """CI gets this exit code, and at that moment every instance serves with these values."""
        waited = self.sh(f"bellwether rollout prod/ --wait --timeout 2m {flags}", "releaser")
        print(waited.stderr, waited.stdout, sep="")
        assert waited.returncode == code
        assert [self.answer(port) for port in self.ports] == [answer] * 3
        return waited.stderr


@pytest.fixture
def site(tmp_path):
    os.environ["PATH"] += ":/usr/sbin"
    require("nginx", "need nginx nginx-light")
    require("gunicorn", "need gunicorn gunicorn")
    with contextlib.ExitStack() as stack:
        yield Site(tmp_path, stack)
        print(tail(*tmp_path.glob("web-*.log"), *tmp_path.glob("nginx.log")))


def send_requests(port, done):
    """Counts the outcomes. Each request has a connection of its own, and is never repeated."""
    outcomes = Counter()
    with httpx.Client(trust_env=False, timeout=30, headers={"Connection": "close"}) as client:
        for method in itertools.cycle(["GET", "POST"]):
            if done.wait(REQUEST_INTERVAL_SECONDS):
                break
            try:
                body = b"order" if method == "POST" else None
                outcomes[method, client.request(method, f"http://127.0.0.1:{port}/", content=body).status_code] += 1
            except httpx.TransportError as error:
                outcomes[method, repr(error)] += 1
    return outcomes


def release_well_and_badly(site, databases):
    site.apply("db-1", "first", 20)
    site.expect(0, "db-1 first 20")

    # The workers crash, after gunicorn has opened its port.
    crash = site.apply("db-1", "first", "fifty")
    assert "exited with code" in site.expect(4, "db-1 first 20")
    site.sh(f"bellwether revert --prefix config/prod/ --only {crash} --yes", "releaser").check_returncode()
    site.expect(0, "db-1 first 20")

    # The program is never ready, until the database exists.
    site.apply("db-2", "first", 20)
    assert "was not ready" in site.expect(4, "db-1 first 20")
    print("db-2 first", "db-3 second", sep="\n", file=databases, flush=True)
    site.expect(0, "db-2 first 20", "--retry")

    # A host comes before its password.
    site.apply("db-3", "first", 20)
    eventually(lambda: "starting" in site.sh("bellwether rollout prod/", "releaser").stdout)
    site.apply("db-3", "second", 20)
    site.expect(0, "db-3 second 20")


def test_no_request_fails(site):
    with (site.place / "databases").open("w") as databases, ThreadPoolExecutor(CLIENTS) as pool:
        print("db-1 first", file=databases, flush=True)
        site.start_cluster()
        site.apply("db-1", "first", 10)
        site.start_service()

        done = threading.Event()
        clients = [pool.submit(send_requests, site.port, done) for _ in range(CLIENTS)]
        try:
            release_well_and_badly(site, databases)
        finally:
            done.set()

    outcomes = sum((client.result() for client in clients), Counter())
    print(outcomes)
    assert outcomes.keys() == {("GET", 200), ("POST", 200)}
