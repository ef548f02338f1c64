"""Keys, and what a caller learns when a request fails."""

import asyncio
import copy
import multiprocessing
import pickle
import socket
import threading
import time
from contextlib import ExitStack

import bellwether
import pytest
from bellwether import Client, Compare, Op
from bellwether.testing import Cluster
from support import LossyProxy, kill_leader, leader_of
from testkit import eventually, free_ports

VALUES = [None, True, 2**70, 1.5, "", "é \n", {"value": 1}, [{"a": None}]]
BYTES = [b"12345678", b"1.20", b"null", b' "a"\n', b"\xff\x00", b"plain", b""]
KEYS = ["a/b", "..", "a/../b", "a b?c=%2F#d", "/", "é", "a//"]


def test_values_and_keys_come_back_as_they_were(client):
    for value in VALUES:
        client.put("put", value)
        client.txn(then=[Op.put("txn", value)])
        assert client.get("put", "missing") == value
        assert client.list() == {"put": value, "txn": value}
        assert client.txn(when=[Compare.value("put", value), Compare.value("txn", value)])
    assert client.delete("put") and client.delete("txn") and not client.delete("put")

    for key in KEYS:
        client.put(key, key)
    assert client.list() == {key: client.get(key) for key in KEYS} == {key: key for key in KEYS}


def test_bytes_come_back_as_they_were(client):
    with client.lock("lock") as lock:
        for value in BYTES:
            client.put_bytes("put", value)
            client.txn(then=[Op.put_bytes("txn", bytearray(value))])
            lock.put_bytes("locked", value)
            assert [client.get_bytes(key) for key in ("put", "txn", "locked")] == [value] * 3
            assert client.txn(when=[Compare.value_bytes("put", value)])
            assert not client.txn(when=[Compare.value_bytes("put", value + b" ")])

    for value in (b"\xff\x00", b"plain", b""):
        revision = client.put_bytes("put", value)
        assert client.get("put") == value
    with pytest.raises(bellwether.ConditionFailedError):
        client.put_bytes("put", b"late", if_revision=revision - 1)


def test_only_the_methods_for_bytes_take_bytes(client):
    with client.lock("lock") as lock, client.register("service", 1) as registration:
        before = client.list().revision
        for write in (client.put, lock.put, Op.put, Compare.value, client.register):
            for value in (b"12345678", bytearray(b"plain")):
                with pytest.raises(TypeError, match="put_bytes"):
                    write("a", value)
        with pytest.raises(TypeError, match="put_bytes"):
            registration.update(b"1")
        with pytest.raises(TypeError, match="put_bytes"), client.elect("a", b"1"):
            pass

        for write in (client.put_bytes, lock.put_bytes, Op.put_bytes, Compare.value_bytes):
            for value in ("text", 5):
                with pytest.raises(TypeError, match="must be bytes"):
                    write("a", value)
        assert client.list().revision == before


def test_a_registration_writes_the_same_bytes_again(client):
    with client.register("service", 1) as registration:
        for value in (b"1.20", b"\xff"):
            revision = client.put_bytes("service", value, ttl="keep")
            eventually(lambda revision=revision: registration._core._latest[1] == revision)
            client.delete("service")
            assert eventually(lambda: client.get_bytes("service")) == value


def test_conditions_and_refusals_change_nothing(client):
    revision = client.put("a", 1, if_revision=0)
    for wrong in (0, revision + 1):
        with pytest.raises(bellwether.ConditionFailedError):
            client.put("a", 2, if_revision=wrong)
    result = client.txn(when=[Compare.missing("a")], then=[Op.delete("a")], otherwise=[Op.get("a")])
    assert not result and result.values == {"a": 1}
    with pytest.raises(bellwether.RefusedError):
        client.delete_prefix("")
    assert client.entry("a").revision == revision


def test_a_list_has_all_pages(client):
    for start in range(0, 2500, 100):
        client.txn(then=[Op.put(f"k/{number}", number) for number in range(start, start + 100)])
    assert client.list("k/") == {f"k/{number}": number for number in range(2500)}
    assert client.delete_prefix("k/") == 2500


def test_only_the_first_page_of_a_list_needs_a_quorum(cluster, client, monkeypatch):
    client.txn(then=[Op.put("a", 1), Op.put("b", 2)])
    followers = sorted({"node-1", "node-2", "node-3"} - {leader_of(cluster)})

    def lose_the_quorum(row):
        while followers:
            cluster.cli("node", "kill", followers.pop())
        return row["key"]

    monkeypatch.setattr("bellwether._keys.PAGE_ROWS", 1)
    monkeypatch.setattr("bellwether._keys.key_of", lose_the_quorum)
    assert (client.list(), followers) == ({"a": 1, "b": 2}, [])


def test_none_is_the_empty_prefix(client: Client) -> None:
    for key in ("None/a", "b"):
        client.put(key, 1)
    assert client.list(None) == {"None/a": 1, "b": 1}
    assert client.view(None) == {"None/a": 1, "b": 1}
    with pytest.raises(bellwether.RefusedError):
        client.delete_prefix(None)
    with client.watch(None) as watch:
        for key in ("b", "None/a"):
            client.put(key, 2)
        assert next(watch).key == "b"


def test_nothing_else_stands_for_a_prefix(client):
    client.put("0", 1)
    for method in (client.view, client.list, client.watch, client.delete_prefix, Op.delete_prefix):
        for prefix in (0, False, [], b""):
            with pytest.raises(TypeError, match="prefix must be a str"):
                method(prefix)
    assert client.get("0") == 1


def test_a_write_whose_response_is_lost_is_applied_once(cluster):
    proxy = LossyProxy(cluster.endpoints[0], b"/increment/", losses=2)
    with Client(proxy.endpoint) as client:
        assert (client.increment("count"), client.get("count"), proxy.losses) == (1, 1, 0)


def test_a_write_without_any_response_is_unknown(cluster):
    proxy = LossyProxy(cluster.endpoints[0], b"/increment/", losses=10**6)
    with Client(proxy.endpoint, timeout=2) as client:
        with pytest.raises(bellwether.OutcomeUnknownError):
            client.increment("count")
        assert client.get("count") == 1


def test_a_write_that_reaches_no_node_has_failed(cluster):
    for node in (1, 2, 3):
        cluster.cli("node", "kill", f"node-{node}")
    with Client(timeout=0.5) as client, pytest.raises(bellwether.UnavailableError):
        client.put("a", 1)


def test_it_fails_over_from_a_dead_and_a_paused_leader(cluster, client):
    kill_leader(cluster, client)
    assert client.increment("count") == 1
    cluster.cli("node", "pause", leader_of(cluster))
    assert client.increment("count") == 2


def test_a_closed_client_leaves_later_files_alone(secured, tmp_path):
    """A thread that is still waiting with TLS would use whichever file gets the number of its socket."""
    paths = [tmp_path / str(number) for number in range(20)]
    for path in paths:
        path.write_bytes(b"my own data")
    with Client(secured.endpoints, cacert=secured.env["BELLWETHER_CACERT"], user="alice", password="rabbit-hole") as kv:
        before = set(threading.enumerate())
        view = kv.view("backup/")
        # Until the view's request has been sent.
        time.sleep(0.5)
        threads = set(threading.enumerate()) - before

    with ExitStack() as stack:
        files = [stack.enter_context(path.open("r+b", buffering=0)) for path in paths]
        eventually(lambda: threads and not any(thread.is_alive() for thread in threads))
        assert {file.read() for file in files} == {b"my own data"}, view


def test_tls_logins_and_expired_tokens(secured):
    options = {"cacert": secured.env["BELLWETHER_CACERT"], "user": "alice"}
    with Client(secured.endpoints, password="rabbit-hole", **options) as client:
        client.put("backup/a", 1)
        # Any request would prolong the token.
        time.sleep(2.5)
        assert client.get("backup/a") == 1
        with pytest.raises(bellwether.AuthError):
            client.put("other", 1)
    with Client(secured.endpoints, password="wrong", **options) as client, pytest.raises(bellwether.AuthError):
        client.get("backup/a")
    with Client(secured.endpoints, timeout=1) as client, pytest.raises(bellwether.Error, match="CERTIFICATE"):
        client.get("backup/a")


def test_tasks_share_a_client_and_a_lock(cluster):
    async def count(client):
        async with client.lock("count") as lock:
            await lock.put("count", await client.get("count", 0) + 1)

    async def main():
        async with bellwether.AsyncClient() as client:
            changes, view = await client.watch("count"), await client.view("cou")
            await asyncio.gather(*(count(client) for _ in range(10)))
            assert [(await anext(changes)).value for _ in range(10)] == list(range(1, 11))
            while view.get("nt") != 10:
                await asyncio.sleep(0.02)

    asyncio.run(asyncio.wait_for(main(), 60))


@pytest.mark.parametrize("endpoints", ["", "ftp://a", "http://a/path", "http://user:secret@a", "a:port"])
def test_a_wrong_endpoint_is_named(endpoints):
    with pytest.raises(ValueError, match="endpoint"):
        Client(endpoints)


def test_endpoints_of_two_clusters_are_refused(cluster):
    with (
        Cluster("--nodes=1") as stranger,
        Client(cluster.endpoints + stranger.endpoints) as client,
        pytest.raises(bellwether.RefusedError, match="different clusters"),
    ):
        client.put("a", 1)


def test_it_does_not_fail_over_to_a_stranger(cluster):
    with Cluster("--nodes=1") as stranger, Client(stranger.endpoints + cluster.endpoints) as client:
        stranger.cli("node", "kill", "node-1")
        client.put("a", 1)
        stranger.cli("node", "start", "node-1")
        cluster.cli("node", "kill", leader_of(cluster))
        assert client.get("a") == 1


def test_a_follower_forwards_while_the_leader_has_no_free_connection():
    with Cluster("--", "--max-connections=32") as cluster, ExitStack() as connections:
        host, _, port = cluster.endpoints[int(leader_of(cluster)[-1]) - 1].removeprefix("http://").partition(":")

        def accepts_a_watch():
            connection = connections.enter_context(socket.create_connection((host, int(port))))
            connection.sendall(b"GET /v1/watch HTTP/1.1\r\nHost: node\r\n\r\n")
            return connection.recv(12).endswith(b"200")

        while accepts_a_watch():
            pass
        with Client(cluster.endpoints) as client:
            client.put("a", 1)
            assert client.get("a") == 1


def test_a_forked_process_can_use_its_parents_client(client):
    def use():
        assert [client.get("a") for _ in range(50)] == [1] * 50

    client.put("a", 1)
    child = multiprocessing.get_context("fork").Process(target=use)
    child.start()
    assert [client.get("b") for _ in range(50)] == [None] * 50
    child.join()
    assert child.exitcode == 0


def test_a_put_can_keep_the_time_to_live(client):
    client.put("a", 1, ttl=2)
    client.put("a", 2, ttl="keep")
    eventually(lambda: client.get("a") is None)
    with pytest.raises(ValueError, match="number of seconds"):
        client.put("a", 3, ttl="30s")


def test_a_single_node_is_found_by_its_port_or_by_the_plural_variable(cluster, client, monkeypatch, tmp_path):
    client.put("a", 1)
    url = cluster.env["BELLWETHER_ENDPOINT"].split(",")[0]
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("BELLWETHER_ENDPOINT", raising=False)
    monkeypatch.setattr("bellwether._contexts.UP_PORTS", tuple(free_ports(3)))
    for port, plural in [(int(url.rpartition(":")[2]), ""), (free_ports(1)[0], url)]:
        monkeypatch.setattr("bellwether._contexts.SERVE_PORT", port)
        monkeypatch.setenv("BELLWETHER_ENDPOINTS", plural)
        with Client() as found:
            assert found.get("a") == 1


def test_a_tree_that_is_put_back_changes_only_what_was_edited(client):
    numbers = ["1.10", "1e3", "-0", "1e400", "0.1234567890123456789", "[2.50, 2.5]", '{"b": 1.0, "a": {"é": 1E2}}']
    stored = {f"app/{place}": text.encode() for place, text in enumerate([*numbers, '"\\u00e9"', "text", ""])}
    for key, value in (stored | {"app/db": b'{"v":1.10,"port":1}', "app/url": b"http://a", "app/v": b"1.10"}).items():
        client.put_bytes(key, value)
    tree = client.tree("app/")
    assert tree.document["v"] == 1.1
    for document in (tree.document, copy.deepcopy(tree.document), pickle.loads(pickle.dumps(tree.document))):
        assert client.apply("app/", document) == bellwether.Release(tree.revision, [])

    tree.document["db"]["port"], tree.document["url"], tree.document["v"] = 2, "http://b", 1.1
    client.apply("app/", tree.document, since=tree.revision)
    stored |= {"app/db": b'{"v":1.10,"port":2}', "app/url": b"http://b", "app/v": b"1.1"}
    assert {key: client.get_bytes(key) for key in client.list("app/")} == stored

    client.apply("app/", {"db": {"port": 2}, "url": "http://b"}, exact=True)
    assert client.list("app/") == {"app/db/port": 2, "app/url": "http://b"}
