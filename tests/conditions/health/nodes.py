"""Three nodes on hosts of their own, with the means to disturb each of them from outside."""

import collections
import contextlib
import http.client
import json
import pathlib
import shutil
import subprocess
import tempfile
import threading
import time

from hosts import Hosts, OnHosts, run
from testkit import eventually

PORT = OnHosts.port


class Nodes(OnHosts, contextlib.ExitStack):
    def __init__(self, round_trips_ms, library):
        contextlib.ExitStack.__init__(self)
        super().__init__(Hosts(round_trips_ms), pathlib.Path(self.enter_context(tempfile.TemporaryDirectory())))
        self.library = library
        self.over, self.threads = threading.Event(), []
        # Further flags of each node, the login of the clients, and that of doctor.
        self.settings, self.headers, self.login = collections.defaultdict(dict), {}, []
        for i in range(3):
            for place in ("disk", "audit"):
                self.path(i, place).mkdir(parents=True)
                run("mount", "-t", "tmpfs", "-o", "size=2g,nr_inodes=500", "small", self.path(i, place))
                self.callback(run, "umount", "--lazy", self.path(i, place))
            self.path(i, "secret").write_text("the secret of this cluster")
            self.spawn(i)
        self.callback(self.end)
        try:
            eventually(lambda: all(self.is_ready(i) for i in range(3)))
        except AssertionError as error:
            with self:
                raise AssertionError("".join(self.log(i).read_text() for i in range(3))) from error

    def end(self):
        self.over.set()
        for thread in self.threads:
            thread.join()
        self.close()

    def path(self, i, name):
        return self.directory / str(i) / name

    def wrapper(self, i):
        return [*super().wrapper(i), "env", f"LD_PRELOAD={self.library}", f"FAULTS={self.path(i, '')}"]

    def arguments(self, i):
        flags = {
            "node-id": self.names[i],
            "advertise-url": self.urls[i],
            "peers": ",".join(self.urls.values()),
            "data-dir": self.path(i, "disk/data"),
            "cluster-secret-file": self.path(i, "secret"),
            "listen": "::",
            "audit-log-file": self.path(i, "audit/log"),
            "log-segment-bytes": 4 << 20,
            **self.settings[i],
        }
        return ["serve", *(f"--{name}={value}" for name, value in flags.items())]

    def restart(self, i, **flags):
        self.settings[i].update({name.replace("_", "-"): value for name, value in flags.items()})
        self.stop(i)
        self.spawn(i)
        eventually(lambda: self.is_ready(i))

    def wipe(self, i):
        shutil.rmtree(self.path(i, "disk/data"))

    def ask(self, i, method, path, body=None):
        """The status and the body, or 0 without an answer."""
        with contextlib.closing(http.client.HTTPConnection(self.hosts.near(i), PORT, timeout=6)) as connection:
            try:
                connection.request(method, path, body, self.headers)
                response = connection.getresponse()
                return response.status, response.read()
            except (OSError, http.client.HTTPException):
                return 0, b""

    def is_ready(self, i):
        return self.ask(i, "GET", "/readyz")[0] == 200

    def roles(self):
        """The leader, and then the followers."""
        leader = eventually(lambda: [i for i in range(3) if b'"role":"leader"' in self.ask(i, "GET", "/status")[1]])[0]
        return [leader, *(i for i in range(3) if i != leader)]

    def repeat(self, action, pause):
        def loop():
            while not self.over.is_set():
                action()
                self.over.wait(pause)

        self.threads.append(threading.Thread(target=loop))
        self.threads[-1].start()

    def write(self, i, pause=0.05):
        self.repeat(lambda: self.ask(i, "PUT", "/key/load?forward=true", json.dumps("x" * 2000)), pause)

    def drop(self, i, rule, source='iifname "wan"'):
        """Drops the matching packets, by default only those from the other hosts."""
        chain = f"chain in {{ type filter hook input priority 0; {source} {rule} drop; }}"
        subprocess.run(
            [*self.hosts.inside(i), "nft", "-f", "-"], input=f"table ip faults {{\n{chain}\n}}\n", text=True, check=True
        )

    def doctor(self, *asked):
        """The report through these nodes. The advertised addresses cannot be reached from here."""
        endpoints = ",".join(f"http://{self.hosts.near(i)}:{PORT}" for i in asked)
        command = [self.program, "doctor", "--output=json", f"--endpoint={endpoints}", *self.login]
        report = subprocess.run(command, capture_output=True, check=False).stdout
        return json.loads(report or '{"findings": null, "verdict": null}')


class Witness:
    """A client that knows nothing of `doctor`, and writes and reads through the public port of each node."""

    SECONDS = 10

    def __init__(self, nodes):
        self.results = [[], [], []]
        for i in range(3):
            nodes.repeat(lambda i=i: self.measure(nodes, i), 0.5)

    def measure(self, nodes, i):
        for method, body in [("PUT", "1"), ("PUT", "2"), ("GET", None)]:
            query = "forward=true" if body else "consistency=linearizable"
            status, _ = nodes.ask(i, method, f"/key/witness?{query}", body)
            self.results[i].append((time.monotonic(), status in (200, 404)))
            if nodes.over.is_set():
                return

    def failing(self, seconds=SECONDS):
        """The nodes at which most requests of the last seconds have failed, unless that is over."""
        since = time.monotonic() - seconds
        recent = [[is_ok for at, is_ok in results if at >= since] for results in self.results]
        return [i for i, oks in enumerate(recent) if oks and 2 * sum(oks) < len(oks) and not all(oks[-3:])]
