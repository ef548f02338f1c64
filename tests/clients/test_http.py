"""Clients that know only a standard, in front of a real node."""

import importlib
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx
import pytest
from launcher import Launcher
from prometheus_client import parser
from prometheus_client.openmetrics import parser as openmetrics


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with closing(Launcher(os.environ["BELLWETHER"], tmp_path_factory.mktemp("node"), names=["node-1"])) as nodes:
        nodes.start()
        httpx.put(f"{nodes.urls[1]}/key/ready", json=True).raise_for_status()
        yield nodes.urls[1]


def test_a_generated_client_works(node: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    generate = ["openapi-python-client", "generate", "--meta", "none", "--fail-on-warning"]
    subprocess.run([*generate, "--url", f"{node}/openapi.json", "--output-path", tmp_path / "generated"], check=True)
    monkeypatch.syspath_prepend(tmp_path)
    client = importlib.import_module("generated").Client(node)
    models = importlib.import_module("generated.models")

    def call(operation: str, *path: str, **others: object) -> Any:
        return importlib.import_module(f"generated.api.default.{operation}").sync(*path, client=client, **others)

    written = call("put_key", "a/b c", body={"port": 1})
    assert call("get_key", "a/b c").value == {"port": 1}
    assert call("put_key", "a/b c", body=2, if_match='"1"').code == "precondition-failed"
    assert [row.key for row in call("keys", prefix="a/").keys] == ["a/b c"]
    assert call("increment", "count", by=2).value == 2

    txn = {"if": [{"key": "a/b c", "revision": written.revision}], "then": [{"put": "d", "value": None}, {"get": "d"}]}
    assert call("txn", body=models.TxnBody.from_dict(txn)).succeeded
    # The client takes the first form of a result that fits, and that of a missing key fits both.
    found, missing = call("txn", body=models.TxnBody.from_dict({"then": [{"get": "count"}, {"get": "none"}]})).results
    assert found.value == 2
    assert not missing.exists
    assert call("lease", call("grant_lease", ttl="30s").lease).ttl == 30
    assert call("acquire_lock", "job").fencing_token > 0
    assert call("delete_key", "d").success
    assert call("get_key", "d").code == "key-not-found"
    assert len(call("snapshot").payload.read()) > 0
    assert call("status").role == "leader"


@pytest.mark.parametrize(
    ("accept", "parse"),
    [
        ("text/plain", parser.text_string_to_metric_families),
        ("application/openmetrics-text", openmetrics.text_string_to_metric_families),
    ],
)
def test_prometheus_knows_the_type_of_every_metric(node: str, accept: str, parse: Callable[[str], Any]) -> None:
    reply = httpx.get(f"{node}/metrics", headers={"Accept": accept})
    assert reply.headers["Content-Type"].startswith(accept)
    assert {family.type for family in parse(reply.text)} == {"counter", "gauge", "histogram"}
