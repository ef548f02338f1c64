"""Watches and views miss nothing."""

import asyncio
import threading
from itertools import islice

import bellwether
import httpx
import pytest
from bellwether import Op
from bellwether.testing import Cluster
from support import kill_leader
from testkit import DEADLINE_SECONDS, eventually


def test_a_watch_and_a_view_go_on_through_failovers(cluster, client):
    client.put("c/gone", 0)
    changes, seen = client.watch("c/n"), []
    view = client.view("c/", on_change=lambda view: seen.append(view.snapshot()))
    for number in range(3):
        client.txn(then=[Op.put("c/n", number), Op.put("c/twin", number), Op.delete("c/gone")])
        kill_leader(cluster, client)
        assert next(changes).value == number
    client.delete("c/n")
    assert next(changes).deleted

    eventually(lambda: view == {"twin": 2})
    assert seen and all(state.get("n", 2) == state["twin"] for state in seen)


def test_a_watch_after_a_listing_is_complete_or_says_so(cluster, client):
    after = client.list().revision
    revisions = [client.put("a", number) for number in range(3)]
    assert [change.revision for change in islice(client.watch(after=after), 3)] == revisions

    compaction = {"revision": revisions[-1], "physical": True}
    httpx.post(f"{cluster.endpoints[0]}/v3/kv/compaction", json=compaction, trust_env=False).raise_for_status()
    with pytest.raises(bellwether.CompactedError):
        next(client.watch(after=after))


def test_a_view_keeps_its_values_during_an_outage(cluster):
    with bellwether.Client(timeout=2) as client:
        client.put("c/a", 1)
        view = client.view("c/")
        for node in (1, 2, 3):
            cluster.cli("node", "kill", f"node-{node}")
        eventually(lambda: view.error)
        assert view == {"a": 1}

        for node in (1, 2, 3):
            cluster.cli("node", "start", f"node-{node}")
        eventually(lambda: view.error is None)
        client.put("c/a", 2)
        eventually(lambda: view == {"a": 2})


def test_a_view_reports_a_value_that_python_cannot_read_and_recovers(client):
    view = client.view("c/")
    client.put_bytes("c/huge", b"1" * 5000)
    eventually(lambda: view.error)
    client.put("c/huge", 1)
    eventually(lambda: view == {"huge": 1} and view.error is None)


def test_a_watch_goes_on_after_a_timeout(cluster):
    async def main():
        async with bellwether.AsyncClient() as client:
            changes = await client.watch()
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(changes), 0.1)
            await client.put("a", 1)
            assert (await anext(changes)).value == 1

    asyncio.run(main())


def test_a_view_reports_an_exception_that_is_not_of_httpx_and_recovers(client, monkeypatch):
    view = client.view("c/")
    with monkeypatch.context() as patch:
        patch.setattr(httpx.Client, "send", lambda *_: 1 / 0)
        eventually(lambda: "ZeroDivisionError" in str(view.error))
    client.put("c/a", 1)
    eventually(lambda: view == {"a": 1} and view.error is None)


def test_the_revision_of_a_watch_skips_no_part_of_a_transaction(client):
    with client.watch() as watch:
        revision = client.txn(then=[Op.put("a", 1), Op.put("b", 2)]).revision
        assert next(watch).key == "a"
        assert [change.key for change in islice(client.watch(after=watch.revision), 2)] == ["a", "b"]
        assert next(watch).key == "b" and watch.revision == revision
    assert list(watch) == []


def test_an_observer_sees_each_leader(client):
    leaders = client.observe("boss")
    assert next(leaders) is None
    with client.elect("boss", "a") as leadership:
        assert next(leaders) == bellwether.Leader("a", leadership.token)
    assert next(leaders) is None


def test_a_watch_that_is_read_with_short_timeouts_moves_on_and_reports_an_outage(cluster, client):
    async def read_until(watch, condition):
        while not condition():
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(watch), 0.3)

    async def main():
        async with bellwether.AsyncClient() as own:
            watch = await own.watch("quiet/")
            revision = client.put("other", 1)
            await read_until(watch, lambda: watch.revision == revision)
            for node in (1, 2, 3):
                cluster.cli("node", "pause", f"node-{node}")
            await read_until(watch, lambda: watch.error)

    asyncio.run(asyncio.wait_for(main(), DEADLINE_SECONDS))


def test_a_slow_callback_runs_once_for_a_backlog(client):
    sizes, may_return = [], threading.Event()
    client.view("c/", on_change=lambda view: sizes.append(len(view)) or may_return.wait())
    client.put("c/first", 0)
    eventually(lambda: sizes)
    for batch in range(20):
        client.txn(then=[Op.put(f"c/{batch}/{number}", 0) for number in range(125)])
    may_return.set()
    assert eventually(lambda: sizes[1:]) == [2501]


def test_a_stale_view_opens_without_a_quorum_and_says_so_until_it_is_current():
    with Cluster() as cluster, bellwether.Client(cluster.endpoints[2]) as client:
        client.put("c/a", 1)
        assert client.view("c/", stale=True).error is None
        for node in ("node-1", "node-2"):
            cluster.cli("node", "kill", node)

        view = client.view("c/", stale=True)
        assert view == {"a": 1} and view.error

        cluster.cli("node", "start", "node-1")
        eventually(lambda: client.put("c/a", 2), ignoring=(bellwether.Error,))
        eventually(lambda: view == {"a": 2} and view.error is None)
