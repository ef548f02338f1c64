"""Many calls share one client: its connections, its search for the leader, and its failures."""

import asyncio
import os
import socket
import ssl
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

import bellwether
import httpx
import pytest
from bellwether._asyncio_http import Connections
from bellwether._http import Request
from bellwether._sharing import MAX_RUNNING, MIN_LOCAL_READS
from bellwether.testing import Cluster
from support import leader_of
from test_processes import in_child
from testkit import DEADLINE_SECONDS, eventually

pytestmark = pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")


class Relay:
    """Passes requests on to a node, and counts them. Those with the text `held` wait until `passes` is set."""

    def __init__(self, endpoint, held):
        self.connections, self.requests, self.passes = 0, [], threading.Event()
        self._held, self._port = held, int(endpoint.rpartition(":")[2])
        self._server = socket.create_server(("127.0.0.1", 0), backlog=1000)
        self.endpoint = f"127.0.0.1:{self._server.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def count(self, text):
        return sum(text in request for request in self.requests.copy())

    def _accept(self):
        # The cluster may be gone before the last connection is accepted.
        with suppress(ConnectionError):
            while True:
                client, node = self._server.accept()[0], socket.create_connection(("127.0.0.1", self._port))
                self.connections += 1
                for ends in ((client, node), (node, client)):
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    def _copy(self, source, sink):
        with source, suppress(OSError):
            while data := source.recv(65536):
                if b" HTTP/1.1\r\n" in data:
                    self.requests.append(data)
                    if self._held in data:
                        self.passes.wait()
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)


def run(coroutine):
    return asyncio.run(asyncio.wait_for(coroutine, DEADLINE_SECONDS))


async def until(condition):
    while not condition():
        await asyncio.sleep(0.01)


@pytest.mark.parametrize("form", ["threads", "asyncio"])
def test_calls_share_one_search_and_a_bounded_number_of_connections(cluster, client, form):
    relay, calls = Relay(cluster.endpoints[0], b"/increment/"), 3 * MAX_RUNNING

    def increment_with_threads():
        with bellwether.Client(relay.endpoint, timeout=DEADLINE_SECONDS) as own, ThreadPoolExecutor(calls) as pool:
            return list(pool.map(own.increment, ["count"] * calls))

    async def increment_with_tasks():
        async with bellwether.AsyncClient(relay.endpoint, timeout=DEADLINE_SECONDS) as own:
            return await asyncio.gather(*(own.increment("count") for _ in range(calls)))

    with ThreadPoolExecutor(1) as background:
        sums = background.submit(increment_with_threads if form == "threads" else lambda: run(increment_with_tasks()))
        eventually(lambda: relay.count(b"/increment/") >= MAX_RUNNING)
        # Further calls would connect in this time.
        time.sleep(0.5)
        assert (relay.connections, relay.count(b"/status")) == (MAX_RUNNING, 1)
        relay.passes.set()
        assert sorted(sums.result()) == list(range(1, calls + 1))


def test_locks_and_watches_do_not_wait_behind_ordinary_calls(cluster, client):
    relay = Relay(cluster.endpoints[0], b"/key/stuck")

    async def main():
        async with bellwether.AsyncClient(relay.endpoint, timeout=600) as own:
            stuck = asyncio.gather(*(own.get("stuck") for _ in range(2 * MAX_RUNNING)))
            await until(lambda: relay.count(b"/key/stuck") == MAX_RUNNING)

            watch, view, leaders = await own.watch("c/"), await own.view("c/"), await own.observe("boss")
            async with own.lock("a", ttl=3) as lock, await own.register("me", 1, ttl=3) as registration:
                client.put("c/clock", 1, ttl=4)
                assert [(await anext(watch)).deleted for _ in range(2)] == [False, True]
                assert await anext(leaders) is None
                assert (lock.is_lost, registration.error, view.error) == (False, None, None)

            assert not stuck.done()
            relay.passes.set()
            await stuck

    run(main())


@pytest.mark.parametrize("form", ["threads", "asyncio"])
def test_local_reads_do_not_wait_behind_stuck_writes(cluster: Cluster, client: bellwether.Client, form: str) -> None:
    # A list of two pages.
    for start in range(0, 1100, 100):
        client.txn(then=[bellwether.Op.put(f"c/{number}", number) for number in range(start, start + 100)])
    relay = Relay(cluster.endpoints[0], b"/increment/")
    with bellwether.Client(relay.endpoint) as reader:
        eventually(lambda: reader.get("c/1099", stale=True))

    async def main() -> None:
        own = (bellwether.Client if form == "threads" else bellwether.AsyncClient)(relay.endpoint, timeout=600)
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(2 * MAX_RUNNING))

        async def call(method: str, *arguments: str, **options: bool) -> Any:
            bound = partial(getattr(own, method), *arguments, **options)
            return await (asyncio.to_thread(bound) if form == "threads" else bound())

        stuck = asyncio.gather(*(call("increment", "count") for _ in range(MAX_RUNNING + 1)))
        try:
            await until(lambda: relay.count(b"/increment/") == MAX_RUNNING)
            assert await call("get", "c/1", stale=True) == 1
            assert await call("get_bytes", "c/1", stale=True) == b"1"
            assert (await call("entry", "c/1", stale=True)).value == 1
            assert len(await call("list", "c/", stale=True)) == 1100
        finally:
            relay.passes.set()
            await stuck
            await call("close")

    run(main())


@pytest.mark.parametrize(("others", "expected"), [(0, MAX_RUNNING), (MAX_RUNNING - 1, MIN_LOCAL_READS)])
def test_local_reads_take_the_connections_that_other_calls_leave(cluster: Cluster, others: int, expected: int) -> None:
    relay = Relay(cluster.endpoints[0], b"/key/stuck")

    async def main() -> None:
        async with bellwether.AsyncClient(relay.endpoint, timeout=600) as own:
            calls = [own.get("stuck") for _ in range(others)]
            stuck = asyncio.gather(*calls, *(own.get("stuck-local", stale=True) for _ in range(2 * MAX_RUNNING)))
            await until(lambda: relay.count(b"/key/stuck-local") >= expected)
            await own.put("a", 1)
            assert relay.count(b"/key/stuck-local") == expected
            relay.passes.set()
            await stuck

    run(main())


def test_without_a_quorum_local_reads_do_not_wait_for_the_search() -> None:
    with Cluster("--", "--consistency=linearizable") as cluster:
        with bellwether.Client(cluster.endpoints) as writer:
            # A list of two pages.
            for start in range(0, 1100, 100):
                writer.txn(then=[bellwether.Op.put(f"c/{number}", number) for number in range(start, start + 100)])
        relay = Relay(cluster.endpoints[2], b"/status")
        relay.passes.set()

        with bellwether.Client(relay.endpoint) as own:
            assert own.get("c/1099") == 1099
            for node in ("node-1", "node-2"):
                cluster.cli("node", "kill", node)
            eventually(lambda: httpx.get(f"http://{relay.endpoint}/status", trust_env=False).json()["leaderId"] is None)

            async def main() -> None:
                # The second search shows that the first has ended. The next one hangs, as if nodes were silent.
                before = relay.count(b"/status")
                writing = asyncio.create_task(asyncio.to_thread(own.put, "a", 1))
                await until(lambda: relay.count(b"/status") >= before + 2)
                relay.passes.clear()
                before = relay.count(b"/status")
                await until(lambda: relay.count(b"/status") > before)

                assert len(await asyncio.to_thread(own.list, "c/", stale=True)) == 1100
                with pytest.raises(bellwether.Error):
                    await writing

            run(main())


def test_new_watches_form_no_queue_for_connections(cluster):
    """Ordinary calls begin one connection in each turn of the event loop. A renewal must not wait for 200 turns."""

    async def main():
        async with bellwether.AsyncClient(timeout=600) as own:
            watches = [await own.watch("c/") for _ in range(200)]
            before = len(os.listdir("/dev/fd"))
            changes = asyncio.gather(*map(anext, watches))
            for _ in range(30):
                await asyncio.sleep(0)
            opened = len(os.listdir("/dev/fd")) - before

            await own.put("c/a", 1)
            await changes
            return opened

    assert run(main()) > 100


def test_a_new_lease_gets_its_connection_before_a_burst_of_calls():
    async def main():
        arrived = asyncio.Queue()

        async def listen(reader, writer):
            await arrived.put(await reader.readline())
            await reader.read()
            writer.close()

        async with await asyncio.start_server(listen, "127.0.0.1") as server:
            node = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            connections = Connections(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
            requests = [Request(node, "GET", f"/{it}", 600, b"", {}, queue=it) for it in ["ordinary"] * 99 + ["grants"]]
            sent = asyncio.gather(*map(connections.send, requests), return_exceptions=True)
            lines = [await arrived.get() for _ in requests]
            await connections.close()
            await sent
        return lines.index(b"GET /grants HTTP/1.1\r\n")

    assert run(main()) < 50


def test_queues_share_the_idle_connections() -> None:
    async def main() -> int:
        connections, node = Connections(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)), "http://node"
        turns = [connections._wait_for_turn(node, queue, 600) for queue in ["ordinary", "grants", "local"] * 20]
        tasks = list(map(asyncio.create_task, turns))
        connections._idle[node] = dict.fromkeys(range(10))
        await tasks[0]
        return sum(task.done() for task in tasks)

    # Each queue may also begin one connection.
    assert run(main()) == 10 + 3


def test_a_write_that_never_got_its_turn_has_failed(cluster, client):
    relay = Relay(cluster.endpoints[0], b"/key/stuck")

    async def main():
        async with bellwether.AsyncClient(relay.endpoint, timeout=2) as own:
            calls = [*(own.get("stuck") for _ in range(MAX_RUNNING)), own.put("a", 1)]
            return (await asyncio.gather(*calls, return_exceptions=True))[-1]

    error = run(main())
    assert isinstance(error, bellwether.UnavailableError) and "not sent" in str(error)
    assert relay.count(b"PUT") == 0


def test_new_calls_overtake_those_that_are_stuck_at_a_frozen_leader(cluster):
    async def main():
        async with bellwether.AsyncClient(timeout=600) as own:
            # The view is the first to notice.
            await own.view("c/")
            cluster.cli("node", "pause", leader_of(cluster))
            stuck = [asyncio.create_task(own.get("a")) for _ in range(MAX_RUNNING)]
            await asyncio.sleep(0)
            assert await own.increment("count") == 1
            assert not any(call.done() for call in stuck)

    run(main())


def test_a_long_search_keeps_asking_the_nodes_that_have_refused(cluster):
    cluster.cli("node", "pause", "node-1")
    for node in (2, 3):
        cluster.cli("node", "kill", f"node-{node}")
    port = int(cluster.endpoints[1].rpartition(":")[2])
    with bellwether.Client(timeout=DEADLINE_SECONDS) as own, ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(own.get, "a")
        # With pauses that double, these connections would take minutes.
        with socket.create_server(("127.0.0.1", port)) as stand_in:
            stand_in.settimeout(10)
            for _ in range(8):
                stand_in.accept()[0].close()
        for node in (2, 3):
            cluster.cli("node", "start", f"node-{node}")
        assert waiting.result() is None


def test_a_cancelled_call_leaves_its_search_to_the_others(cluster):
    relay = Relay(cluster.endpoints[0], b"/status")

    async def main():
        async with bellwether.AsyncClient(relay.endpoint) as own:
            first = [asyncio.create_task(own.get("a")) for _ in range(MAX_RUNNING + 1)]
            await until(lambda: relay.requests)
            last = asyncio.create_task(own.increment("count"))
            for call in first:
                call.cancel()
            await asyncio.wait(first)
            relay.passes.set()
            assert await last == 1

    run(main())


def test_calls_that_a_fork_has_left_behind_block_nobody(cluster):
    relay = Relay(cluster.endpoints[0], b"/status")
    with bellwether.Client(relay.endpoint) as own, ThreadPoolExecutor(MAX_RUNNING + 1) as pool:
        calls = [pool.submit(own.get, "a") for _ in range(MAX_RUNNING + 1)]
        eventually(lambda: relay.requests and all(call.running() for call in calls))
        threading.Timer(0.5, relay.passes.set).start()
        in_child(lambda: own.increment("count"))
        assert own.get("count") == 1


def test_calls_that_a_stopped_event_loop_has_left_behind_block_nobody(cluster):
    relay = Relay(cluster.endpoints[0], b"/status")
    own, loop = bellwether.AsyncClient(relay.endpoint), asyncio.new_event_loop()
    calls = [loop.create_task(own.get("a")) for _ in range(MAX_RUNNING + 1)]
    loop.run_until_complete(until(lambda: relay.requests))
    relay.passes.set()
    assert run(own.increment("count")) == 1

    loop.run_until_complete(asyncio.gather(*calls, own.close(), return_exceptions=True))
    loop.close()


def test_one_client_holds_300_watches_and_300_waiters(cluster, client):
    async def wait_in_line(own):
        async with own.lock("a"):
            pass

    async def main():
        async with bellwether.AsyncClient() as own:
            watches = await asyncio.gather(*(own.watch("c/") for _ in range(300)))
            changes = asyncio.gather(*map(anext, watches))
            await own.put("c/a", 1)
            assert {change.value for change in await changes} == {1}

            async with own.lock("a"):
                waiters = asyncio.gather(*(wait_in_line(own) for _ in range(300)))
                while len(await own.list("locks/a/")) < 301:
                    await asyncio.sleep(0.1)
            await waiters

    asyncio.run(asyncio.wait_for(main(), 3 * DEADLINE_SECONDS))


GREENLETS = """
import gevent.monkey
gevent.monkey.patch_all()
import bellwether

with bellwether.Client() as client, client.lock("a"):
    calls = [gevent.spawn(client.increment, "count") for _ in range(500)]
    assert sorted(call.get() for call in calls) == list(range(1, 501))
"""


def test_greenlets_share_a_client(cluster):
    subprocess.run([sys.executable, "-c", GREENLETS], check=True, timeout=DEADLINE_SECONDS)


def test_a_child_that_is_forked_inside_a_block_ends_its_own_block_first(client):
    lock = client.lock("a")

    def child():
        with lock as held:
            held.put("written", os.getpid())
        assert client.list("locks/") == {}

    def end_block_of_parent():
        eventually(lambda: len(client.list("locks/")) == 2)
        lock.__exit__(None, None, None)

    lock.__enter__()
    with ThreadPoolExecutor(1) as pool:
        ended = pool.submit(end_block_of_parent)
        in_child(child)
        ended.result()
