"""The unit of *Configuration from git* runs a service through releases, and stops cleanly."""

import re
from pathlib import Path

GUIDE = Path("docs/guides/configuration-from-git.md").read_text()
BLOCKS = re.findall(r"```\w+\n(.*?)```", GUIDE, re.DOTALL)

# It logs each SIGTERM, takes a moment to stop, and then dies of the signal, as many servers do.
SERVER = """#!/usr/bin/python3
import http.server, os, signal, threading, time
POOL = int(os.environ["POOL"])

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(str(POOL).encode())

signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
threading.Thread(target=http.server.HTTPServer(("", 8080), Handler).serve_forever, daemon=True).start()
signal.sigwait({signal.SIGTERM})
print("got SIGTERM", flush=True)
while signal.sigtimedwait({signal.SIGTERM}, 3):
    print("got SIGTERM", flush=True)
signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})
signal.raise_signal(signal.SIGTERM)
"""


def block(word):
    return next(block for block in BLOCKS if word in block)


def write(host, path, text, mode=644):
    host.run(f"sudo install -D -m {mode} /dev/stdin {path} <<'END'\n{text}\nEND")


def test_the_guide_s_unit(site):
    host = site["node-1"]
    host.run("""
        sudo apt-get install --quiet=2 --yes /files/current.deb
        sudo systemd-run --uid ops --same-dir bellwether up --nodes 1
        BELLWETHER_ENDPOINT=localhost:4001
    """)
    host.wait("bellwether put config/prod/web/pool 1")
    host.run(block("auth enable"))
    host.run("""
        sudo install -D -m 600 ~/.bellwether-passwords/web /etc/web/password
        BELLWETHER_USER=root BELLWETHER_PASSWORD_FILE=~/.bellwether-passwords/root
    """)
    write(host, "/etc/web/cluster.env", "BELLWETHER_ENDPOINT=localhost:4001")
    write(host, "/opt/web/server", SERVER, 755)
    write(host, "/etc/systemd/system/web.service", block("KillMode"))
    host.run("sudo systemctl daemon-reload; sudo systemctl enable --now web")
    host.wait("bellwether get services/web/node-1")
    assert host.run("curl -fs $(bellwether get services/web/node-1 --output raw)") == "1"

    release = "bellwether put config/prod/web/pool {} >&2; bellwether rollout prod/ --wait >&2 && echo 0 || echo $?"
    assert host.run(release.format(2)) == "0"
    assert host.run(release.format("--string fifty")) == "4"
    assert host.run("curl -fs localhost:8080; systemctl show web --value --property NRestarts") == "20"

    # After a crash during the halt, the new process finds the way back, too.
    host.run("sudo systemctl kill --signal KILL web")
    host.wait("[ $(systemctl show web --value --property NRestarts) = 1 ] && curl -fs localhost:8080 | grep -x 2")

    count = "sudo journalctl --sync; sudo journalctl --unit web | grep -c 'got SIGTERM'"
    signals = int(host.run(count))
    host.run("sudo systemctl stop web")
    assert host.run("systemctl show web --value --property Result") == "success"
    assert int(host.run(count)) == signals + 1
