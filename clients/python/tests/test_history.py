"""Earlier versions, and the way back to them."""

from datetime import UTC, datetime, timedelta

import bellwether
import httpx
import pytest
from bellwether import Client, Op, RevertResult
from support import LossyProxy
from testkit import DEADLINE_SECONDS, eventually

POST = b"POST /v1/revert"


def rows(history):
    return [(version.key, version.value, version.deleted, version.revision) for version in history]


@pytest.mark.parametrize("page_rows", [2, 1000])
def test_a_history_has_all_pages(cluster, client, monkeypatch, page_rows):
    monkeypatch.setattr("bellwether._history.PAGE_ROWS", page_rows)
    client.put("a/b", None)
    client.put_bytes("a/b", b"\xff")
    client.put("other", 1)
    client.txn(then=[Op.put("a/c", 1), Op.put("a/d", 2), Op.put("a/e", 3)])
    client.delete("a/b")
    of_key = [("a/b", None, True, 6), ("a/b", b"\xff", False, 3), ("a/b", None, False, 2)]
    of_prefix = [of_key[0], ("a/e", 3, False, 5), ("a/d", 2, False, 5), ("a/c", 1, False, 5), *of_key[1:]]

    proxy = LossyProxy(cluster.endpoints[0], b"&cursor=" if page_rows == 2 else b"/v1/history/", losses=1)
    with Client(proxy.endpoint) as own:
        for limit in (None, 1, 3, 100):
            assert rows(own.history("a/b", limit=limit)) == of_key[:limit]
            assert rows(own.history("a/", prefix=True, limit=limit)) == of_prefix[:limit]
    assert proxy.losses == 0
    assert len(client.history("", prefix=True)) == 7
    assert client.history("a/") == client.history("missing/", prefix=True) == []
    with pytest.raises(ValueError, match="limit"):
        client.history("a/b", limit=0)


def test_a_version_has_its_time_and_its_cause(client):
    client.put("a", 1, ttl=2)
    eventually(lambda: client.get("a") is None)
    expiry, write = client.history("a")
    assert (expiry.expired, write.expired, write.user) == (True, False, None)
    assert abs(datetime.now(UTC) - write.time) < timedelta(seconds=DEADLINE_SECONDS)


def test_a_compaction_is_not_hidden(cluster, client):
    first = client.put("a/gone", 1)
    client.delete("a/gone")
    assert client.history("a/gone").oldest_revision == 0
    compaction = {"revision": client.put("a/kept", 1), "physical": True}
    httpx.post(f"{cluster.endpoints[0]}/v3/kv/compaction", json=compaction, trust_env=False).raise_for_status()

    assert client.history("a/gone").oldest_revision == compaction["revision"]
    assert client.history("a/", prefix=True).oldest_revision == compaction["revision"]
    with pytest.raises(bellwether.CompactedError):
        client.revert("a/", first)


def test_a_prefix_returns_to_a_revision(client):
    first = client.apply("app/", {"changed": 1, "deleted": 1, "same": 1}).revision
    client.apply("app/", {"added": 2, "changed": 2, "same": 1})
    last = client.put("other", 2)
    result = client.revert("app/", first)
    assert result and result == RevertResult(last + 1, ["app/added", "app/changed", "app/deleted"], [], [], [])
    assert client.list() == {"app/changed": 1, "app/deleted": 1, "app/same": 1, "other": 2}


def test_undos_step_back(client):
    revisions = [client.apply("app/", {"a": number, str(number): 0}).revision for number in range(3)]
    assert client.revert("app/", only=revisions[2]) and client.revert("app/", only=revisions[1])
    assert client.tree("app/").document == {"a": 0, "0": 0}


@pytest.mark.parametrize("arguments", [{"only": 3}, {"revision": 2, "since": 3}])
def test_a_later_change_is_a_conflict(client, arguments):
    client.apply("app/", {"a": 1, "b": 1})
    client.apply("app/", {"a": 2, "b": 2})
    client.put("app/b", "hotfix")
    result = client.revert("app/", **arguments)
    assert not result and (result.reverted, result.conflicts) == (["app/a"], ["app/b"])
    assert client.tree("app/").document == {"a": 1, "b": "hotfix"}


def test_a_key_whose_lease_has_ended_is_reported(client):
    with client.register("app/host", 1):
        revision = client.list().revision
    result = client.revert("app/", revision)
    assert not result and (result.reverted, result.lease_gone) == ([], ["app/host"])


def test_a_revert_needs_its_keys_and_one_revision(client):
    revision = client.put("a", 1)
    for arguments in ({}, {"revision": 1, "only": revision}, {"only": revision, "since": revision}):
        with pytest.raises(TypeError, match="either"):
            client.revert("a", **arguments)
    for prefix in ("", None):
        with pytest.raises(bellwether.RefusedError, match="which keys"):
            client.revert(prefix, 1)
    assert client.revert("", 1, all=True).reverted == ["a"]


@pytest.mark.parametrize("arguments", [{"only": 3}, {"revision": 2}])
def test_a_revert_whose_response_is_lost_keeps_a_later_change(cluster, client, arguments):
    client.apply("app/", {"a": 1, "b": 1})
    client.apply("app/", {"a": 2, "b": 2})
    proxy = LossyProxy(cluster.endpoints[0], POST, losses=1, on_loss=lambda: client.put("app/b", "hotfix"))
    with Client(proxy.endpoint) as own:
        result = own.revert("app/", **arguments)
    assert (result.reverted + result.already_reverted, result.conflicts) == (["app/a"], ["app/b"])
    assert [version.value for version in client.history("app/a")] == [1, 2, 1]
    assert client.get("app/b") == "hotfix"


def test_a_revert_without_any_response_is_unknown(cluster, client):
    revision = client.put("app/a", 1)
    with (
        Client(LossyProxy(cluster.endpoints[0], POST, losses=10**6).endpoint, timeout=2) as own,
        pytest.raises(bellwether.OutcomeUnknownError, match=f"only={revision} finishes"),
    ):
        own.revert("app/", only=revision)
    assert client.get("app/a") is None


def test_a_long_revert_has_all_parts_and_says_if_it_stops_halfway(cluster):
    def compact():
        compaction = {"revision": since, "physical": True}
        httpx.post(f"{cluster.endpoints[0]}/v3/kv/compaction", json=compaction, trust_env=False).raise_for_status()

    def fill():
        """Six values of almost 1 MiB are more than a first part."""
        return [client.put(key, "x" * 1_000_000) for key in keys][-1]

    keys = [f"app/{number}" for number in range(6)]
    with Client(timeout=DEADLINE_SECONDS) as client:
        since = fill()
        for key in (keys[0], keys[-1]):
            last = client.put(key, "hotfix")
        proxy = LossyProxy(cluster.endpoints[0], b"&cursor=", losses=1)
        with Client(proxy.endpoint, timeout=DEADLINE_SECONDS) as own:
            result = own.revert("app/", 1, since=since)
        assert (result.reverted, result.conflicts, proxy.losses) == (keys[1:-1], [keys[0], keys[-1]], 0)
        assert result.revision == client.list().revision > last + 1

        since = fill()
        proxy = LossyProxy(cluster.endpoints[0], b"&cursor=", losses=0, before=compact)
        with (
            Client(proxy.endpoint, timeout=DEADLINE_SECONDS) as own,
            pytest.raises(bellwether.OutcomeUnknownError, match=f"revision=1, since={since}"),
        ):
            own.revert("app/", 1)
        assert 0 < len(client.list("app/")) < len(keys)
