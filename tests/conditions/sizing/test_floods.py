"""Many clients send the largest form of a request at once. The node must live, and serve or refuse each of them."""

import asyncio
import base64
import collections
import itertools
import json
import random
import re
import resource
from pathlib import Path

import grpc
import pytest
from aetcd import rpc
from google.protobuf import json_format
from limits import SECONDS, machines

MIB = 1 << 20
SEED = 1
KEYS = 10_000
VERSIONS = 12
LEASE = 7
# Memory, connections and calls of gRPC: a few more than the node admits. The first is the guide's memory for one folder.
SIZES = {"guide": (262 * MIB, 2200, 4400), "smallest": (64 * MIB, 350, 700)}
CALLS_PER_CONNECTION = 10
# Fewer clients send a large body, because the test must hold all bodies.
BODIES_BYTES = 1024 * MIB
# Replies pile up at the node for this long.
UNREAD_SECONDS = 1
ANSWERS = {200, 409, 413, 429, 503, 504, "OK", "RESOURCE_EXHAUSTED", "UNAVAILABLE", "DEADLINE_EXCEEDED"}


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def folder(shape, version):
    rng = random.Random(SEED + version)
    if shape == "short keys":
        return {f"{number:x}": version for number in range(KEYS)}
    return {name: rng.randbytes(350_000).hex() for name in "01"}


def puts(shape):
    return [{"put": f"f/{name}", "value": value} for name, value in folder(shape, 0).items()]


def etcd_puts(shape):
    def put(row):
        return {"request_put": {"key": encoded(row["put"]), "value": encoded(str(row["value"])), "prev_kv": True}}

    return {"success": [put(row) for row in puts(shape)[:128]]}


FOLDER = {"key": encoded("f/"), "range_end": encoded("f0")}
READS = [{"request_range": FOLDER}]
WRITE = [{"request_put": {"key": encoded("other")}}]

# For each route, the targets and bodies of its largest requests. A body may depend on the shape of the folder.
FLOODS = {
    "GET /key/{key}": [("/key/f/0", None)],
    "PUT /key/{key}": [("/key/f/0", lambda shape: folder(shape, 0)["0"])],
    "GET /v1/keys": [(f"/v1/keys?prefix=f/&limit={KEYS}", None)],
    "DELETE /v1/keys": [("/v1/keys?prefix=f/", None)],
    "GET /v1/usage": [("/v1/usage?prefix=f/", None)],
    "GET /v1/tree/{key}": [("/v1/tree/f/", None)],
    "PUT /v1/tree/{key}": [
        ("/v1/tree/f/", lambda shape: folder(shape, 0)),
        ("/v1/tree/f/?dry_run=true", lambda shape: folder(shape, 0)),
        ("/v1/tree/f/?dry_run=true", {}),
    ],
    "POST /v1/txn": [
        ("/v1/txn", lambda shape: {"then": puts(shape)}),
        ("/v1/txn", {"then": [{"getPrefix": "f/"}]}),
        ("/v1/txn", {"then": [{"getPrefix": "f/"}, {"put": "other", "value": 1}]}),
    ],
    "GET /v1/changes": [(f"/v1/changes?prefix=f/&since=1&limit={KEYS}", None)],
    "GET /v1/history/{key}": [("/v1/history/f/0", None), (f"/v1/history/f/?prefix=true&limit={KEYS}", None)],
    "GET /v1/watch": [("/v1/watch?prefix=f/&initial=true", None), ("/v1/watch?prefix=f/&since=1", None)],
    "GET /v1/revert": [("/v1/revert?prefix=f/&revision=2", None)],
    "POST /v1/revert": [("/v1/revert?prefix=f/&only=3", None)],
    "GET /v1/leases/{lease}": [(f"/v1/leases/{LEASE}", None)],
    "GET /v1/snapshot": [("/v1/snapshot", None)],
    "GET /v1/snapshot/changes": [("/v1/snapshot/changes?since=1", None)],
    "GET /v1/state-hash": [("/v1/state-hash", None)],
    "GET /status": [("/status", None)],
    "GET /metrics": [("/metrics", None)],
    "GET /openapi.json": [("/openapi.json", None)],
    "GET /ui/{file}": [("/ui/recording.html", None)],
}

# For each of etcd's calls: its path in the JSON gateway, its message, and its largest requests.
CALLS = {
    "etcdserverpb.KV/Range": ("/v3/kv/range", rpc.RangeRequest, [FOLDER, FOLDER | {"sort_target": "MOD", "sort_order": "DESCEND"}]),
    "etcdserverpb.KV/RangeStream": (None, rpc.RangeRequest, [FOLDER]),
    "etcdserverpb.KV/Put": ("/v3/kv/put", rpc.PutRequest, [lambda shape: etcd_puts(shape)["success"][0]["request_put"]]),
    "etcdserverpb.KV/DeleteRange": ("/v3/kv/deleterange", rpc.DeleteRangeRequest, [FOLDER | {"prev_kv": True}]),
    "etcdserverpb.KV/Txn": ("/v3/kv/txn", rpc.TxnRequest, [etcd_puts, {"success": READS}, {"success": READS + WRITE}]),
    "etcdserverpb.Watch/Watch": ("/v3/watch", rpc.WatchRequest, [{"create_request": FOLDER | {"start_revision": 2}}]),
    "etcdserverpb.Lease/LeaseTimeToLive": ("/v3/lease/timetolive", rpc.LeaseTimeToLiveRequest, [{"ID": LEASE, "keys": True}]),
    "etcdserverpb.Maintenance/Snapshot": ("/v3/maintenance/snapshot", rpc.SnapshotRequest, [{}]),
    "etcdserverpb.Maintenance/HashKV": ("/v3/maintenance/hashkv", rpc.HashKVRequest, [{}]),
}  # fmt: skip

# The routes whose requests and replies do not grow with the keys of a folder.
FEW_KEYS = r"""
    (POST\ /v1/increment|DELETE\ /key)/\{key\} | \w+\ /v1/(revision|compact|leases|locks|elections|members|token)(/.*)?
    | GET\ /((livez|readyz|health|version).*)? | \w+\ /v1/lab/.*
    | \w+\ /v1/(events|facts|top|series|diagnosis|leader|upgrade/finish|resolve|snapshot/stored)
    | etcdserverpb\.(Auth|Cluster)/\w+ | v3(lock|election)pb\..* | etcdserverpb\.KV/Compact
    | etcdserverpb\.Lease/Lease(Grant|Revoke|KeepAlive|Leases)
    | etcdserverpb\.Maintenance/(Alarm|Status|Defragment|Hash|MoveLeader|Downgrade)
"""


def test_every_route_has_a_flood_or_few_keys():
    reference = Path("docs/reference/routes.md").read_text()
    routes = set(re.findall(r"^(?:### |\| )`([A-Z]+ /[^`]*|\w+pb\.\w+/\w+)`", reference, re.MULTILINE))
    flooded = FLOODS.keys() | CALLS.keys()
    assert flooded <= routes
    assert [route for route in sorted(routes - flooded) if not re.fullmatch(FEW_KEYS, route, re.VERBOSE)] == []


def all_floods():
    for route, requests in FLOODS.items():
        for number, (target, body) in enumerate(requests):
            yield pytest.param(over_http, (route.split()[0], target), body, id=f"{route} {number}")
    for call, (path, message, requests) in CALLS.items():
        for number, body in enumerate(requests):
            yield pytest.param(over_grpc, (call, message), body, id=f"grpc {call} {number}")
            if path:
                yield pytest.param(over_http, ("POST", path), body, id=f"gateway {call} {number}")


async def over_http(port, clients, request, body):
    body = b"" if body is None else json.dumps(body).encode()
    head = "{} {} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n".format(*request, len(body)).encode()
    links = [await asyncio.open_connection("127.0.0.1", port) for _ in range(clients)]

    async def ask(reader, writer):
        try:
            writer.write(head + body)
            await asyncio.sleep(UNREAD_SECONDS)
            return int((await reader.readline()).split()[1])
        except (OSError, IndexError):
            return "no reply"
        finally:
            writer.transport.abort()

    return await asyncio.gather(*(ask(*link) for link in links))


async def over_grpc(port, clients, request, body):
    """`body` may be a list, of which each client sends another."""
    call, message = request
    bodies = body if isinstance(body, list) else [body]
    bodies = itertools.cycle([json_format.ParseDict(body, message()).SerializeToString() for body in bodies])
    options = [("grpc.max_receive_message_length", -1), ("grpc.use_local_subchannel_pool", 1)]
    channels = [grpc.aio.insecure_channel(f"127.0.0.1:{port}", options) for _ in range(clients // CALLS_PER_CONNECTION)]

    async def ask(channel):
        replies = channel.unary_stream(f"/{call}", response_deserializer=len)(next(bodies))
        try:
            await asyncio.sleep(UNREAD_SECONDS)
            await replies.read()
            return "OK"
        except grpc.aio.AioRpcError as error:
            return error.code().name
        finally:
            replies.cancel()

    try:
        return await asyncio.gather(*map(ask, channels * CALLS_PER_CONNECTION))
    finally:
        await asyncio.gather(*(channel.close() for channel in channels))


def fill(node, shape, has_lease):
    for version in range(1, VERSIONS if shape == "large values" else 3):
        node.ask_until_done(1, "PUT", "/v1/tree/f/", json.dumps(folder(shape, version)))
    if has_lease:
        node.ask_until_done(1, "POST", "/v3/lease/grant", json.dumps({"ID": LEASE, "TTL": 3600}))
        leased = [put | {"lease": str(LEASE)} for put in puts(shape)]
        node.ask_until_done(1, "POST", "/v1/txn", json.dumps({"then": leased}))


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("shape", ["short keys", "large values"])
@pytest.mark.parametrize(("send", "request_", "body"), list(all_floods()))
def test_a_flood_is_served_or_refused(send, request_, body, shape, size):
    memory_bytes, connections, calls = SIZES[size]
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    body = body(shape) if callable(body) else body
    clients = min(calls if send is over_grpc else connections, BODIES_BYTES // len(json.dumps(body)))

    with machines(None, memory_bytes, names=["node-1"]) as node:
        fill(node, shape, has_lease="lease" in str(request_).lower())
        flood = asyncio.wait_for(send(node.ports[1], clients, request_, body), SECONDS)
        answers = collections.Counter(asyncio.run(flood))
        node.ask_until_done(1, "PUT", "/key/after", "1")
        print(f"{dict(answers)}, peak {node.peak_mib(1)} MiB")

    assert answers.keys() <= ANSWERS and answers.keys() & {200, "OK"}, answers


# More than the node has, so that no cache can share them between the requests.
MANY_VALUES = [f"f/{number}" for number in range(70)]
SORTED = FOLDER | {"sort_order": "DESCEND"}
WITH_PREVIOUS = rpc.WatchCreateRequest(key=b"f/", range_end=b"f0", prev_kv=True)
FOR_MANY_VALUES = {
    "get": ("Range", [{"key": encoded(key)} for key in MANY_VALUES]),
    "replace": ("Put", [{"key": encoded(key), "prev_kv": True} for key in MANY_VALUES]),
    "delete": ("DeleteRange", [{"key": encoded(key), "prev_kv": True} for key in MANY_VALUES]),
    "transaction": ("Txn", [{"success": [{"request_range": {"key": encoded(key)}}, *WRITE]} for key in MANY_VALUES]),
    "newest few": ("Range", SORTED | {"sort_target": "MOD", "limit": 8}),
    "sorted by value": ("Range", SORTED | {"sort_target": "VALUE", "keys_only": True}),
    "all in a transaction": ("Txn", {"success": READS}),
    "delete all": ("DeleteRange", FOLDER),
}


@pytest.mark.parametrize("case", FOR_MANY_VALUES)
def test_more_large_values_than_fit_into_the_memory_stop_no_node(case):
    name, body = FOR_MANY_VALUES[case]
    call = f"etcdserverpb.KV/{name}"
    with machines(None, 64 * MIB) as cluster, grpc.insecure_channel(f"127.0.0.1:{cluster.ports[1]}") as channel:
        for key in MANY_VALUES:
            value = json.dumps(random.Random(key).randbytes(500_000).hex())
            cluster.ask_until_done(1, "PUT", f"/key/{key}?forward=true", value)
        create = rpc.WatchRequest(create_request=WITH_PREVIOUS).SerializeToString()
        watch = channel.unary_stream("/etcdserverpb.Watch/Watch")(create)
        next(watch)

        answers = collections.Counter(asyncio.run(over_grpc(cluster.ports[1], 70, (call, CALLS[call][1]), body)))
        cluster.catch_up()
        print(f"{dict(answers)}, peaks {[cluster.peak_mib(node) for node in cluster.names]} MiB")

    assert answers.keys() <= ANSWERS, answers
