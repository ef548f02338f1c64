"""A fleet watches one folder on a node with little memory. All of its programs must get a release."""

import asyncio
import json
import resource
import socket
import subprocess

import grpc
import pytest
from aetcd import rpc
from limits import SECONDS, machines
from testkit import eventually

MIB = 1 << 20
WATCHERS = 200
STALLED = 40
PROGRAMS = 1000
KEYS = 1000
LARGE = {"a": "a" * 700_000, "b": "b" * 700_000}
WATCH = rpc.WatchRequest(create_request=rpc.WatchCreateRequest(key=b"f/", range_end=b"f0")).SerializeToString()


async def watch_over_grpc(port):
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", [("grpc.use_local_subchannel_pool", 1)]) as channel:
        async for reply in channel.unary_stream("/etcdserverpb.Watch/Watch")(WATCH):
            yield len(reply)


def over_http(request):
    async def watch(port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port, limit=4 * MIB)
        try:
            writer.write(request)
            yield len(await reader.readuntil(b"\r\n\r\n"))
            while line := await reader.readline():
                yield len(line)
        finally:
            writer.close()

    return watch


CREATE = json.dumps({"create_request": {"key": "Zi8=", "range_end": "ZjA=", "start_revision": 2}})
GATEWAY = f"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(CREATE)}\r\n\r\n{CREATE}".encode()
EVENTS = b"GET /v1/watch?prefix=f/ HTTP/1.1\r\nHost: localhost\r\n\r\n"
WATCHES = {"grpc": watch_over_grpc, "gateway": over_http(GATEWAY), "events": over_http(EVENTS)}


def stalled_watcher(port):
    link = socket.socket()
    link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    # The kernel's buffer at the node grows with the size of the segments.
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 536)
    link.connect(("127.0.0.1", port))
    link.sendall(EVENTS)
    assert link.recv(12).endswith(b"200")
    return link


@pytest.mark.parametrize("protocol", WATCHES)
def test_watchers_get_a_large_release_although_others_have_stopped_reading(protocol):
    async def get_release(watch):
        async for size in watch:
            if size > len(LARGE["a"]):
                return True
        return False

    async def release(node):
        watches = [WATCHES[protocol](node.ports[1]) for _ in range(WATCHERS)]
        await asyncio.gather(*map(anext, watches))
        node.ask_until_done(1, "PUT", "/v1/tree/f/", json.dumps(LARGE))
        # Each watch stays open, because it must not keep the memory of what it has sent.
        return await asyncio.gather(*map(get_release, watches))

    with machines(None, 64 * MIB, names=["node-1"]) as node:
        stalled = [stalled_watcher(node.ports[1]) for _ in range(STALLED)]
        assert all(asyncio.run(asyncio.wait_for(release(node), SECONDS)))
        node.check_running()
        print(f"peak {node.peak_mib(1)} MiB")
        for link in stalled:
            link.close()


def test_a_thousand_programs_restart_with_a_release(tmp_path):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    starts, programs = tmp_path / "starts", []
    starts.touch()

    def release(node, version):
        node.ask_until_done(1, "PUT", "/v1/tree/f/", json.dumps({f"k{key}": version for key in range(KEYS)}))

    def have_started(version):
        assert [program.returncode for program in programs if program.poll() is not None] == []
        return starts.read_text().split().count(f"{version}{version}") == len(programs)

    with machines(None, 262 * MIB, names=["node-1"]) as node:
        release(node, 1)
        script = f'echo "$K0$K{KEYS - 1}" >>{starts}; exec sleep infinity'
        run = [node.program, "run", "f/", "--watch", f"--endpoint={node.urls[1]}", "--", "sh", "-c", script]
        try:
            # A fleet has more processors than this machine, so only the release reaches all of it at once.
            while len(programs) < PROGRAMS:
                programs += [subprocess.Popen(run, stderr=subprocess.DEVNULL) for _ in range(20)]
                eventually(lambda: have_started(1), SECONDS, "the programs have started")
            release(node, 2)
            eventually(lambda: have_started(2), SECONDS, "all programs have the release")
            print(f"peak {node.peak_mib(1)} MiB")
        finally:
            for program in programs:
                program.terminate()
            for program in programs:
                program.wait()
