"""What lies between a client and a node: names with several addresses, proxies, TLS and other event loops."""

import asyncio
import gc
import os
import socket
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, suppress
from types import ModuleType

import bellwether
import pytest
import uvloop
from bellwether._tls import ReloadingContext
from bellwether.testing import Cluster
from support import LossyProxy
from testkit import DEADLINE_SECONDS

STATUS = b'{"role":"leader","leaderId":"n1"}'
ENTRY = b'{"value":"red","revision":2,"createRevision":2,"version":1}'
OK = b"HTTP/1.1 200 OK\r\n"


def call(form, endpoints, method, *arguments, **options):
    async def with_asyncio():
        async with bellwether.AsyncClient(endpoints, **options) as client:
            return await getattr(client, method)(*arguments)

    if form == "blocking":
        with bellwether.Client(endpoints, **options) as client:
            return getattr(client, method)(*arguments)
    return (uvloop if form == "uvloop" else asyncio).run(with_asyncio())


@pytest.fixture(params=["blocking", "asyncio", "uvloop"])
def form(request):
    return request.param


def serve(pieces):
    """Returns the endpoint of a server that answers for its status, and sends these pieces for any other request."""
    server = socket.create_server(("127.0.0.1", 0))

    def respond():
        while True:
            with server.accept()[0] as connection:
                while b"/status" in connection.recv(65536):
                    connection.sendall(OK + b"Content-Length: %d\r\n\r\n" % len(STATUS) + STATUS)
                for piece in pieces:
                    time.sleep(0.02)
                    connection.send(piece)

    threading.Thread(target=respond, daemon=True).start()
    return f"127.0.0.1:{server.getsockname()[1]}"


@pytest.mark.parametrize(
    "pieces",
    [
        [b"HTTP/1.1 100 Continue\r\n\r\n", OK, b"Content-Length: %d\r\n\r\n" % len(ENTRY), ENTRY[:9], ENTRY[9:]],
        [OK + b"Transfer-Encoding: chunked\r\n\r\n%x\r\n" % len(ENTRY), ENTRY + b"\r\n", b"0\r\n\r\n"],
        [OK + b"Connection: close\r\n\r\n", ENTRY],
    ],
)
def test_a_proxy_may_frame_a_response_in_any_way(form, pieces):
    assert call(form, serve(pieces), "get", "color") == "red"


@pytest.mark.parametrize(
    "pieces", [[], [OK + b"Content-Length: 100\r\n\r\n", b'{"revision":2}'], [b"not HTTP\r\n\r\n"]]
)
def test_a_write_with_a_broken_response_is_unknown(form, pieces):
    with pytest.raises(bellwether.OutcomeUnknownError):
        call(form, serve(pieces), "put", "a", 1)


def test_a_write_is_repeated_only_with_its_key(form, cluster, client):
    proxy = LossyProxy(cluster.endpoints[0], b"/increment/", losses=2)
    assert (call(form, proxy.endpoint, "increment", "count"), client.get("count"), proxy.losses) == (1, 1, 0)


def test_large_values_and_odd_keys_pass_tls(form, secured):
    options = {"cacert": secured.env["BELLWETHER_CACERT"], "user": "alice", "password": "rabbit-hole"}
    key, value = "backup/../é ?%2F", b"\xff" * 1_000_000
    call(form, secured.endpoints, "put_bytes", key, value, **options)
    assert call(form, secured.endpoints, "list", "backup/", **options) == {key: value}
    with pytest.raises(bellwether.UnavailableError, match="CERTIFICATE"):
        call(form, secured.endpoints, "put", key, 1, timeout=1)


@pytest.mark.parametrize("form", ["blocking", "asyncio"])
def test_a_silent_address_of_a_name_leaves_time_for_the_next(form, cluster, monkeypatch):
    port, look_up = int(cluster.endpoints[0].rpartition(":")[2]), socket.getaddrinfo

    def two_addresses(host, port, family=0, type=0, proto=0, flags=0):
        hosts = ["127.0.0.2", "127.0.0.1"] if host == "kv" and not flags else [host]
        return [address for it in hosts for address in look_up(it, port, family, type, proto, flags)]

    monkeypatch.setattr(socket, "getaddrinfo", two_addresses)
    with ExitStack() as sockets:
        # The kernel drops further connection requests while this one is not accepted.
        sockets.enter_context(socket.create_server(("127.0.0.2", port), backlog=0))
        sockets.enter_context(socket.create_connection(("127.0.0.2", port)))
        assert call(form, f"kv:{port}", "increment", "count") == 1


def test_a_burst_of_calls_begins_one_handshake_in_each_turn_of_the_event_loop(secured, monkeypatch):
    options = {"cacert": secured.env["BELLWETHER_CACERT"], "user": "alice", "password": "rabbit-hole"}
    turn, handshakes, wrap_bio = 0, [], ReloadingContext.wrap_bio
    # A call that has waited for long connects out of turn. How long the turns take depends on the machine.
    monkeypatch.setattr("bellwether._asyncio_http.WAITING_SHARE", DEADLINE_SECONDS)

    def note(*args, **kwargs):
        handshakes.append(turn)
        return wrap_bio(*args, **kwargs)

    async def main():
        nonlocal turn
        async with bellwether.AsyncClient(secured.endpoints, **options) as client:
            await client.put("backup/color", "red")
            monkeypatch.setattr(ReloadingContext, "wrap_bio", note)
            burst = asyncio.gather(*(client.get("backup/color") for _ in range(100)))
            while not burst.done():
                turn += 1
                await asyncio.sleep(0)
            return burst.result()

    assert asyncio.run(main()) == ["red"] * 100
    # The kernel may report a few connections together.
    assert 1 <= max(map(handshakes.count, handshakes)) <= 10


def test_a_write_has_failed_if_its_nodes_died_while_the_event_loop_was_blocked(cluster):
    async def main():
        async with bellwether.AsyncClient(timeout=1) as client:
            await client.put("a", 1)
            for node in (1, 2, 3):
                cluster.cli("node", "kill", f"node-{node}")
            await client.put("a", 2)

    with pytest.raises(bellwether.UnavailableError):
        asyncio.run(asyncio.wait_for(main(), DEADLINE_SECONDS))


def test_cancelled_calls_leave_the_files_of_the_program_alone(secured):
    options = {"cacert": secured.env["BELLWETHER_CACERT"], "user": "alice", "password": "rabbit-hole"}
    complaints = []

    async def cancel_after(turns):
        async with bellwether.AsyncClient(secured.endpoints, **options) as client:
            await client.get("backup/a")
            calls = [asyncio.create_task(client.get("backup/a")) for _ in range(3)]
            for _ in range(turns):
                await asyncio.sleep(0)
            for call in calls:
                call.cancel()

            files = []
            for _ in range(8):
                await asyncio.sleep(0)
                files.append(os.open(os.devnull, os.O_RDONLY))
            await asyncio.wait(calls)
        return files

    async def main():
        asyncio.get_running_loop().set_exception_handler(lambda _, context: complaints.append(context["message"]))
        for turns in range(1, 25):
            files = await cancel_after(turns)
            gc.collect()
            for file in files:
                os.close(file)

    uvloop.run(main())
    assert complaints == []


@pytest.fixture
def slow_link():
    """An endpoint whose handshakes take 2.5 s, and the options for it."""
    server = socket.create_server(("127.0.0.1", 0))

    def copy(source, sink):
        time.sleep(2.5)
        with source, suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)

    def relay():
        while True:
            client = server.accept()[0]
            node = socket.create_connection(("127.0.0.1", int(cluster.endpoints[0].rpartition(":")[2])))
            for ends in ((client, node), (node, client)):
                threading.Thread(target=copy, args=ends, daemon=True).start()

    with Cluster("--tls", "--nodes=1") as cluster:
        threading.Thread(target=relay, daemon=True).start()
        yield f"127.0.0.1:{server.getsockname()[1]}", {"cacert": cluster.env["BELLWETHER_CACERT"]}


def test_a_slow_handshake_gets_its_time(form, slow_link):
    endpoint, options = slow_link
    assert call(form, endpoint, "increment", "backup/count", **options) == 1


def test_each_further_connection_gets_that_time_too(slow_link):
    endpoint, options = slow_link

    async def main():
        async with bellwether.AsyncClient(endpoint, timeout=20, **options) as client:
            watches = await asyncio.gather(*(client.watch("backup/") for _ in range(20)))
            changes = asyncio.gather(*map(anext, watches))
            await client.put("backup/a", 1)
            assert {change.value for change in await changes} == {1}

    asyncio.run(asyncio.wait_for(main(), DEADLINE_SECONDS))


@pytest.mark.parametrize("loop", [asyncio, uvloop], ids=["asyncio", "uvloop"])
def test_a_forgotten_client_releases_its_sockets(
    cluster: Cluster, loop: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bellwether._asyncio_http.IDLE_SECONDS", 600)

    async def main() -> None:
        # uvloop opens a spare descriptor with its first connection.
        async with bellwether.AsyncClient() as own:
            await own.get("a")
        before = len(os.listdir("/dev/fd"))
        for _ in range(8):
            await bellwether.AsyncClient().get("a")
        while len(os.listdir("/dev/fd")) > before:
            await asyncio.sleep(0.01)

    # A busy program may go for long without a full collection.
    gc.disable()
    try:
        loop.run(asyncio.wait_for(main(), DEADLINE_SECONDS))
    finally:
        gc.enable()


FIRST_CALL = """
import sys
import bellwether

client = bellwether.Client(user="alice", password="rabbit-hole")
before = set(sys.modules)
client.put("backup/a", 1)
assert set(sys.modules) == before, set(sys.modules) - before
"""


@pytest.mark.parametrize("kind", ["cluster", "secured"])
def test_the_first_blocking_call_imports_nothing(kind: str, request: pytest.FixtureRequest) -> None:
    env = os.environ | request.getfixturevalue(kind).env
    subprocess.run([sys.executable, "-c", FIRST_CALL], env=env, check=True, timeout=DEADLINE_SECONDS)


def test_a_second_running_event_loop_is_refused_before_anything_is_sent(cluster, client):
    async def main():
        async with bellwether.AsyncClient() as own:
            await own.get("a")
            with pytest.raises(RuntimeError, match="another event loop.*`Client`"):
                await asyncio.to_thread(asyncio.run, own.put("a", 1))

    asyncio.run(main())
    assert client.list() == {}
