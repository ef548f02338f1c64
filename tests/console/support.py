"""Real clusters for the tests, and requests that the tests send without the page."""

import base64
import contextlib
import copy
import json
import os
import subprocess
import urllib.error
import urllib.request

from testkit import TARGET, eventually, free_ports

BELLWETHER = os.environ["BELLWETHER"]
NODES = 3
WIDE = {"width": 1360, "height": 900}
# Of each test that has failed.
SCREENSHOTS = TARGET / "browser"
# What the browser logs when a node asks the page for a login.
LOGIN_REQUEST = "status of 403"
# On a busy machine a node that gets no CPU time for a second is not a lost leader.
ELECTION_TIMEOUT_MS = 3000


def log_in(page, user, password):
    dialog = page.get_by_role("dialog", name="Log in")
    dialog.get_by_label("User").fill(user)
    dialog.get_by_label("Password").fill(password)
    dialog.get_by_role("button", name="Log in").click()


def press_button(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def answer(page, button, **fields):
    """Fills the open dialog and presses its button."""
    dialog = page.get_by_role("dialog")
    for label, value in fields.items():
        dialog.get_by_label(label, exact=True).fill(value)
    press_button(dialog, button)


def until(page, check):
    """Like eventually(). Playwright delivers events and routes only during one of its calls."""
    return eventually(lambda: page.evaluate("true") and check())


class HeldRequests(list):
    is_released = False

    def take(self, route):
        if self.is_released:
            route.fallback()
        else:
            self.append(route)

    def release(self, response=None):
        """Lets the requests go on, or answers them with the `response` of a route's fetch()."""
        self.is_released = True
        for route in self:
            if response:
                route.fulfill(response=response)
            else:
                route.continue_()


def hold(page, pattern):
    """Stops these requests on their way to the node. Returns their routes."""
    held = HeldRequests()
    page.route(pattern, lambda route: held.take(route))
    return held


def lose_response(page, pattern):
    """The next such request reaches the node, but its response does not reach the page."""
    page.route(pattern, lambda route: (route.fetch(), route.abort()), times=1)


class Cluster:
    """The nodes that `bellwether up` runs. Only it lets the page kill and start them."""

    # As "user:password", for the requests and commands of the test.
    login = None

    def __init__(self, place, *flags, nodes=NODES):
        self.nodes = nodes
        self.port = free_ports(nodes)[0]
        self.url = f"http://localhost:{self.port}"
        self.log = place / "up.log"
        command = [BELLWETHER, "up", "--port", str(self.port), "--data-dir", place / "data", *flags]
        if nodes != NODES:
            command[2:2] = ["--nodes", str(nodes)]
        if "--election-timeout-ms" not in flags:
            # Flags behind "--" are the nodes' own.
            command += ["--"] * ("--" not in flags) + ["--election-timeout-ms", str(ELECTION_TIMEOUT_MS)]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.wait_until_whole()

    def stop(self):
        self.process.terminate()
        self.process.wait()

    close = stop

    def as_user(self, name, password="rabbit"):
        """The same cluster, for a client that logs in as this user. With None, it does not log in."""
        client = copy.copy(self)
        client.login = name and f"{name}:{password}"
        return client

    def add_user(self, name, *roles):
        self.run("user", "add", name, text="rabbit")
        for role in roles:
            self.run("user", "grant-role", name, role)

    def ask(self, method, path, body=None, node=1):
        """Returns the status and the JSON of the reply. A `body` of bytes is sent as it is."""
        is_raw = isinstance(body, bytes)
        data = body if is_raw or body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/octet-stream" if is_raw else "application/json"}
        if self.login:
            headers["Authorization"] = f"Basic {base64.b64encode(self.login.encode()).decode()}"
        url = f"http://127.0.0.1:{self.port + node - 1}{path}"
        request = urllib.request.Request(url, data, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=10) as reply:
                return reply.status, json.load(reply)
        except urllib.error.HTTPError as refusal:
            return refusal.code, json.load(refusal)
        except OSError:
            return 0, {}

    def put(self, key, value):
        """Stores a value as another client, without the page."""
        status, reply = self.ask("PUT", f"/key/{urllib.request.quote(key, safe='')}?forward=true", value)
        assert status == 200, reply
        return reply["revision"]

    def get(self, key):
        return self.ask("GET", f"/key/{urllib.request.quote(key, safe='')}?consistency=linearizable")[1].get("value")

    @contextlib.contextmanager
    def queue_for_lock(self, name, *clients):
        """The first client holds the lock, and the others wait for it."""
        leases = []
        for client in clients:
            leases.append(int(self.ask("POST", "/v3/lease/grant", {"TTL": 600})[1]["ID"]))
            key, value = (base64.b64encode(text.encode()).decode() for text in (f"locks/{name}/{leases[-1]:x}", client))
            assert self.ask("POST", "/v3/kv/put", {"key": key, "value": value, "lease": str(leases[-1])})[0] == 200
        try:
            yield
        finally:
            for lease in leases:
                self.ask("POST", "/v3/lease/revoke", {"ID": str(lease)})

    def run(self, *words, text=""):
        """A command of the program, such as `role add designer`."""
        environment = {**os.environ, "BELLWETHER_ENDPOINT": f"http://127.0.0.1:{self.port}"}
        login = ["--user", self.login] if self.login else []
        return subprocess.run(
            [BELLWETHER, *words, *login], input=text, env=environment, check=True, capture_output=True, text=True
        ).stdout

    def node(self, action, name):
        """Acts on the process of a node, such as with `kill`."""
        self.run("node", action, name, "--data-dir", str(self.log.parent / "data"))

    def states(self):
        """The status of all nodes that answer, by name."""
        said = [self.ask("GET", "/status?limit=1", node=node)[1] for node in range(1, self.nodes + 1)]
        return {one["nodeId"]: one for one in said if "nodeId" in one}

    def leader(self):
        """The name of the leader that all nodes follow, or None."""
        states = self.states().values()
        leaders = {state["leaderId"] for state in states if state["ready"]}
        return leaders.pop() if len(states) == self.nodes and len(leaders) == 1 else None

    def follower(self):
        return next(name for name in self.states() if name != self.leader())

    def wait_until_whole(self):
        """Waits until every node is in touch with one leader, and returns that leader."""

        def is_whole():
            # After a pause, a node names its old leader although it has lost touch, and may begin an election.
            read = "/v1/keys?consistency=linearizable&limit=1&keys_only=true"
            if any(self.ask("GET", read, node=node)[0] not in (200, 401) for node in range(1, self.nodes + 1)):
                return None
            return all(state["ready"] for state in self.states().values()) and self.leader()

        return eventually(is_whole)

    def repair(self):
        """Ends all faults that a test has caused."""
        nodes = eventually(lambda: self.lab_nodes())
        for name, state in nodes.items():
            action = {"paused": "resume", "ended": "start"}.get(state)
            if action:
                self.node(action, name)
        for node in range(1, self.nodes + 1):
            eventually(lambda node=node: self.ask("DELETE", "/v1/lab/network", node=node)[0] == 200)
        self.wait_until_whole()

    def lab_nodes(self):
        """The states of the processes, by name. Any running node asks `up` for them."""
        for node in range(1, self.nodes + 1):
            status, reply = self.ask("GET", "/v1/lab/nodes", node=node)
            if status == 200:
                return {one["nodeId"]: one["state"] for one in reply["nodes"]}
        return None
