"""Sends requests to each operation of /openapi.json, and reports every 500, missing response and exit of a node.

Schemathesis generates valid and invalid requests from the schema. It rarely finds a time or a duration in a parameter
that is only a string, so each parameter and body field also gets every value of `extremes`.
"""

import functools
import json
import os
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

import extremes
import hypothesis
import hypothesis.configuration
import pytest
import requests
import schemathesis
from launcher import Launcher
from testkit import TARGET, eventually

SEED = int(os.environ.get("TEST_SEED", "1"))
EXAMPLES = int(os.environ.get("EXAMPLES", "100"))
DEADLINE_SECONDS = 30
# A request that asks to wait is abandoned after this time, which is longer than the node's default timeout.
WAIT_SECONDS = 0.3
REQUEST_TIMEOUT_MS = 150
WAITING = {"wait", "min_revision"}

LEFT_OUT = {
    # The node would connect to the generated address.
    "AddMember",
    "UpdateMember",
    # These end, freeze or corrupt a node on purpose.
    "LabCorrupt",
    "LabFailDisk",
    "LabNode",
    "LabPlay",
    "LabStall",
}
# Even a valid request gets 400, because they need a follower, a conflict or authentication.
REFUSED = {"LabElection", "Resolve", "RotateTokenKey"}

hypothesis.configuration.set_hypothesis_home_dir(TARGET / "hypothesis")
# The frames of a panic would hide its message.
os.environ["RUST_BACKTRACE"] = "0"


class Fault(Exception):
    """Ends the requests to one cluster. The next operation gets a new one."""


class Cluster:
    """Three nodes. Requests go to the leader, where they find a key, a lease, a lock and an election."""

    def __init__(self, nodes: Launcher) -> None:
        self.urls, self.nodes = list(nodes.urls.values()), nodes
        self.session = requests.Session()
        self.session.trust_env = False
        self.url = self.lease = self.follower = ""
        self.refill()

    def call(self, method: str, url: str, body: object = None, **query: object) -> Any:
        response = self.session.request(method, url, json=body, params=query, timeout=DEADLINE_SECONDS)
        response.raise_for_status()
        return response.json()

    def fill(self) -> None:
        roles = {url: self.call("GET", f"{url}/status") for url in self.urls}
        self.url = next(url for url, status in roles.items() if status["role"] == "leader")
        self.follower = next(status["nodeId"] for url, status in roles.items() if url != self.url)
        self.call("PUT", f"{self.url}/key/{extremes.KEY}", 1)
        if self.lease:
            self.session.delete(f"{self.url}/v1/leases/{self.lease}", timeout=DEADLINE_SECONDS)
        self.lease = self.call("POST", f"{self.url}/v1/leases", ttl="1h")["lease"]
        self.call("POST", f"{self.url}/v1/locks/{extremes.NAME}", lease=self.lease)
        self.call("POST", f"{self.url}/v1/elections/{extremes.NAME}", 1, lease=self.lease)

    def refill(self) -> None:
        def fills() -> bool:
            self.nodes.check_running(Fault)
            self.fill()
            return True

        try:
            eventually(fills, DEADLINE_SECONDS, ignoring=(requests.RequestException, StopIteration))
        except AssertionError as error:
            raise Fault("the cluster takes no writes") from error

    def send(self, case: schemathesis.Case, text: str | None = None) -> int | str:
        """Returns the status. `text` replaces the body. Placeholders become the current lease and follower."""
        arguments = case.as_transport_kwargs(base_url=self.url)
        if text is not None:
            arguments.pop("json", None)
            arguments["data"] = text.replace(extremes.LEASE, self.lease)
            arguments["headers"]["Content-Type"] = "application/json"
        try:
            request = self.session.prepare_request(requests.Request(**arguments))
        except (requests.RequestException, ValueError):
            return "not HTTP"
        for placeholder, value in ((extremes.LEASE, self.lease), (extremes.FOLLOWER, self.follower)):
            request.url = request.url.replace(quote(placeholder), value)

        waits = isinstance(case.query, dict) and not WAITING.isdisjoint(case.query)
        try:
            status = self.exchange(request, waits)
            self.nodes.check_running(Fault)
            if status == 500:
                raise Fault("status 500")
            if status == 200 and (request.method == "DELETE" or case.path == "/v1/leader"):
                self.refill()
        except Fault as fault:
            raise Fault(f"{request.method} {request.url:.300} {case.headers} {request.body!r:.3000}: {fault}") from None
        return status

    def exchange(self, request: requests.PreparedRequest, waits: bool) -> int | str:
        try:
            timeout = (DEADLINE_SECONDS, WAIT_SECONDS if waits else DEADLINE_SECONDS)
            with self.session.send(request, stream=True, allow_redirects=False, timeout=timeout) as response:
                # A stream of events never ends.
                if "text/event-stream" not in response.headers.get("Content-Type", ""):
                    _ = response.content
                return response.status_code
        except requests.RequestException as error:
            if waits and isinstance(error, requests.ReadTimeout):
                return "waits"
            # A node that aborts closes its connections just before it exits.
            time.sleep(1)
            self.nodes.check_running(Fault)
            raise Fault(f"no response: {error!s:.300}") from None


@contextmanager
def new_cluster() -> Iterator[Cluster]:
    flags = ["--lab", f"--request-timeout-ms={REQUEST_TIMEOUT_MS}"]
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        nodes = stack.enter_context(closing(Launcher(os.environ["BELLWETHER"], directory, *flags)))
        for node in nodes.names:
            nodes.spawn(node)
        cluster = Cluster(nodes)
        stack.enter_context(cluster.session)
        yield cluster
        # A write may have been accepted that ends a node only when it is applied.
        cluster.refill()
        cluster.nodes.check_running(Fault)


def send_extremes(cluster: Cluster, operation: schemathesis.APIOperation) -> Iterator[int | str]:
    """Changes one parameter or field of a valid request at a time."""
    definition = operation.definition.raw
    name, parameters = definition["operationId"], definition.get("parameters", [])
    bodies = extremes.BODIES.get(name, [])
    if name == "Diagnosis":
        facts = [cluster.call("GET", f"{url}/v1/facts") for url in cluster.urls]
        bodies = [{"facts": facts, "outdated": ["old"]}]
    if "requestBody" in definition and not bodies:
        raise Fault("add a valid body to extremes.BODIES")

    def send(text: str | None, place: str = "query", changed: dict[str, str] | None = None) -> int | str:
        path = {each["name"]: extremes.PATH[each["name"]] for each in parameters if each["in"] == "path"}
        parts = {"path": path, "query": dict(extremes.QUERIES.get(name, {})), "header": {}}
        parts[place].update(changed or {})
        path = {key: quote(value, safe="") for key, value in path.items()}
        return cluster.send(operation.Case(path_parameters=path, query=parts["query"], headers=parts["header"]), text)

    texts = [json.dumps(body) for body in bodies] or [None]
    for text in texts:
        if send(text) == 400 and name not in REFUSED:
            raise Fault(f"the request that should be valid gets 400; correct it in extremes.py: {text!s:.200}")
    for parameter in parameters:
        for value in extremes.bounds(parameter["schema"]) + extremes.TEXTS:
            yield send(texts[0], parameter["in"], {parameter["name"]: value})
    for body in bodies:
        yield from map(send, extremes.extreme_bodies(body))


def send_generated(cluster: Cluster, operation: schemathesis.APIOperation) -> list[int | str]:
    cases: list[schemathesis.Case] = []

    @hypothesis.seed(SEED)
    @hypothesis.settings(
        max_examples=EXAMPLES,
        database=None,
        deadline=None,
        phases=[hypothesis.Phase.generate],
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    @hypothesis.given(hypothesis.strategies.one_of(*map(operation.as_strategy, schemathesis.GenerationMode)))
    def generate(case: schemathesis.Case) -> None:
        cases.append(case)

    generate()
    return [cluster.send(case) for case in cases]


@functools.cache
def operations() -> dict[str, schemathesis.APIOperation]:
    with new_cluster() as cluster:
        schema = schemathesis.openapi.from_dict(cluster.call("GET", f"{cluster.url}/openapi.json"))
    return {each.ok().definition.raw["operationId"]: each.ok() for each in schema.get_all_operations()}


def test_the_exceptions_exist() -> None:
    assert LEFT_OUT | REFUSED < operations().keys()


@pytest.mark.parametrize("send", [send_extremes, send_generated])
@pytest.mark.parametrize("name", sorted(operations().keys() - LEFT_OUT))
def test_no_request_harms_a_node(name: str, send: Any) -> None:
    print(f"reproduce: TEST_SEED={SEED} EXAMPLES={EXAMPLES} tests/pytest tests/clients/schema -k {name}")
    operation = operations()[name]
    # A new route with an address must not get generated ones either.
    assert not any("url" in it.name.lower() for it in operation.iter_parameters()), "add it to LEFT_OUT"

    with new_cluster() as cluster:
        statuses = Counter(send(cluster, operation))
    print(dict(statuses))
    # An operation without parameters has no extremes.
    assert statuses or send is send_extremes
