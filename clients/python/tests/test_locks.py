"""One holder at a time, whatever happens to the cluster or the holder, and whichever client it uses."""

import asyncio
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import bellwether
import pytest
from support import LossyProxy, build_go, kill_leader
from testkit import DEADLINE_SECONDS, eventually

WORKERS, ROUNDS = 20, 10

# Prints its number of confirmed increments. The read and the write are separate, so only the lock makes this exact.
WORKER = f"""
import bellwether
done = 0
with bellwether.Client(timeout=60) as client:
    while done < {ROUNDS} or not client.get("stop"):
        try:
            with client.lock("count", ttl=10) as lock:
                lock.put("count", client.get("count", 0) + 1)
                done += 1
        except bellwether.LockLostError:
            pass
print(done)
"""

SLEEPER = """
import bellwether
try:
    with bellwether.Client(timeout=60) as client, client.lock("count", ttl=2) as lock:
        stale = client.get("count", 0)
        print("holds", flush=True)
        input()
        lock.put("count", stale + 1)
        print("written")
except bellwether.LockLostError:
    print("refused")
"""


def test_twenty_processes_count_exactly(cluster, client, start):
    workers = [start(sys.executable, "-c", WORKER) for _ in range(WORKERS)]

    def await_progress():
        before = client.get("count", 0)
        eventually(lambda: client.get("count", 0) >= before + WORKERS)

    for _ in range(3):
        await_progress()
        kill_leader(cluster, client)

    sleeper = start(sys.executable, "-c", SLEEPER)
    assert sleeper.stdout.readline() == "holds\n"
    sleeper.send_signal(signal.SIGSTOP)
    await_progress()
    sleeper.send_signal(signal.SIGCONT)
    assert sleeper.communicate("\n", DEADLINE_SECONDS)[0] == "refused\n"

    client.put("stop", True)
    counts = [int(worker.communicate(timeout=DEADLINE_SECONDS)[0]) for worker in workers]
    assert client.get("count") == sum(counts) >= WORKERS * ROUNDS


def test_a_lock_outlives_its_ttl_and_warns_before_it_ends(cluster, client):
    with pytest.raises(bellwether.LockLostError), bellwether.Client(timeout=2) as own, own.lock("a", ttl=3) as lock:
        with pytest.raises(bellwether.LockTimeoutError), client.lock("a", wait=4):
            pytest.fail("two holders")
        lock.check()

        for node in (1, 2, 3):
            cluster.cli("node", "pause", f"node-{node}")
        assert lock.wait_lost(DEADLINE_SECONDS) and lock.time_left > 0


def test_a_holder_learns_that_its_lock_was_taken_away(client):
    with pytest.raises(bellwether.LockLostError), client.lock("a") as first:
        client.delete_prefix("locks/a/")
        with client.lock("a", wait=0) as second:
            assert second.token > first.token
            first.put("written", True)
    assert client.list() == {}


def test_python_go_and_the_command_line_elect_one_leader(cluster, client, start, tmp_path):
    python = """
import bellwether, sys
with bellwether.Client() as client, client.elect("boss", "python"):
    print(flush=True)
    sys.stdin.read()
"""
    go = f"""
client, err := clientv3.NewFromURL("{cluster.endpoints[1]}")
session, err := concurrency.NewSession(client)
err = concurrency.NewElection(session, "elections/boss").Campaign(ctx, `"go"`)
fmt.Println()
fmt.Scanln()
err = session.Close()
"""
    candidates = {
        "go": start(build_go(tmp_path, go)),
        "python": start(sys.executable, "-c", python),
        "cli": start(os.environ["BELLWETHER"], "elect", "boss", "--value", "cli", "--", "sh", "-c", "echo; cat"),
    }
    eventually(lambda: len(client.list("elections/boss/")) == 3)

    def announced():
        return [name for name, process in candidates.items() if select.select([process.stdout], [], [], 0)[0]]

    while candidates:
        eventually(announced)
        # A second leader would announce itself in this time.
        time.sleep(0.5)
        [name] = announced()
        assert client.leader("boss").value in (name, name.encode())
        leader = candidates.pop(name)
        leader.communicate(timeout=DEADLINE_SECONDS)
        assert leader.returncode == 0
    assert client.leader("boss") is None


def test_each_call_of_a_decorated_function_takes_the_lock(client):
    @client.lock("count")
    def count(_):
        before = client.get("count", 0)
        time.sleep(0.1)
        client.put("count", before + 1)

    with ThreadPoolExecutor(3) as threads:
        list(threads.map(count, range(3)))
    assert client.get("count") == 3


def test_a_lost_response_does_not_fail_a_waiter_in_a_long_queue(cluster, client):
    client.txn(then=[bellwether.Op.put(f"locks/a/{number}", "x" * 100) for number in range(100)])
    proxy = LossyProxy(cluster.endpoints[0], b"/v1/txn", losses=1)
    with bellwether.Client(proxy.endpoint) as far, pytest.raises(bellwether.LockTimeoutError), far.lock("a", wait=2):
        pytest.fail("it has jumped the queue")
    assert proxy.losses == 0


@pytest.mark.parametrize("waits", [True, False])
def test_a_holder_that_writes_nothing_is_told_of_a_deleted_key(client, waits):
    told = threading.Event()
    with pytest.raises(bellwether.LockLostError), client.lock("a", ttl=600, on_lost=told.set) as lock:
        client.delete_prefix("locks/a/")
        assert not waits or (told.wait(DEADLINE_SECONDS) and lock.is_lost)


def test_an_operator_sees_the_holder_and_releases_its_lock(cluster):
    async def main():
        async with bellwether.AsyncClient() as client, client.lock("a", label="nightly", cancel_on_loss=True) as lock:
            holder = json.loads(cluster.cli("lock", "a", "--show", "--json"))["holder"]
            assert (holder["host"], holder["pid"], holder["label"]) == (socket.gethostname(), os.getpid(), "nightly")
            cluster.cli("lock", "a", "--release", "--token", str(lock.token))
            await asyncio.sleep(DEADLINE_SECONDS)
            pytest.fail("the block was not cancelled")

    with pytest.raises(bellwether.LockLostError):
        asyncio.run(main())


def test_a_cancelled_holder_does_not_wait_for_an_outage_and_its_lock_is_free_after_it(cluster):
    def all_nodes(action):
        for node in (1, 2, 3):
            cluster.cli("node", action, f"node-{node}")

    async def hold(client, holds):
        async with client.lock("a", ttl=600):
            holds.set()
            await asyncio.Event().wait()

    async def main():
        async with bellwether.AsyncClient(timeout=600) as client:
            holds = asyncio.Event()
            holder = asyncio.create_task(hold(client, holds))
            await holds.wait()
            all_nodes("kill")
            holder.cancel()
            await asyncio.wait([holder], timeout=DEADLINE_SECONDS)
            assert holder.cancelled()

            all_nodes("start")
            async with client.lock("a", wait=DEADLINE_SECONDS) as lock:
                lock.check()

    asyncio.run(main())


def test_a_release_that_fails_goes_on_in_the_background(cluster, client):
    with bellwether.Client(timeout=2) as own:
        with own.lock("a", ttl=600):
            for node in (1, 2, 3):
                cluster.cli("node", "kill", f"node-{node}")
        for node in (1, 2, 3):
            cluster.cli("node", "start", f"node-{node}")
        eventually(lambda: client.list("locks/") == {})


def test_one_lock_serves_many_blocks_and_threads(client):
    lock = client.lock("count")

    def count(_):
        with lock as held:
            assert held.key in client.list("locks/count/")
            client.put("count", client.get("count", 0) + 1)

    with ThreadPoolExecutor(3) as threads:
        list(threads.map(count, range(9)))
        # A framework may begin a block on one thread, and end it on another.
        threads.submit(lock.__enter__).result()
    lock.__exit__(None, None, None)
    assert client.list() == {"count": 9}


def test_a_task_that_lost_a_shared_lock_does_not_release_its_successor(cluster):
    async def succeed(lock, holds, may_end):
        async with lock as held:
            holds.set()
            await may_end.wait()
            await held.put("written", True)

    async def main():
        async with bellwether.AsyncClient() as client:
            lock, holds, may_end = client.lock("a"), asyncio.Event(), asyncio.Event()
            with pytest.raises(bellwether.LockLostError):
                async with lock as held:
                    successor = asyncio.create_task(succeed(lock, holds, may_end))
                    await client.delete(held.key)
                    await asyncio.wait_for(holds.wait(), DEADLINE_SECONDS)
            may_end.set()
            await successor
            assert await lock(client.get)("written")

    asyncio.run(main())


def test_a_waiter_outlasts_the_rotation_of_its_password(cluster, tmp_path, monkeypatch):
    def run(line, password):
        subprocess.run([os.environ["BELLWETHER"], *line.split()], input=password, check=True)

    run("put locks/a/holder 1", b"")
    run("auth enable", b"old")
    file = tmp_path / "password"
    file.write_text("old")
    with monkeypatch.context() as patch:
        patch.setenv("BELLWETHER_PASSWORD_FILE", str(file))
        client = bellwether.Client(user="root")

    with ThreadPoolExecutor(1) as threads, client:
        waiter = threads.submit(client.lock("a")(lambda: "held"))
        eventually(lambda: len(client.list("locks/a/")) == 2)
        run("user passwd root --user root:old", b"new")
        time.sleep(3)
        file.write_text("new")
        run("del locks/a/holder --user root:new", b"")
        assert waiter.result(DEADLINE_SECONDS) == "held"


def test_a_lost_block_does_not_release_a_successor_that_began_on_the_same_thread(client):
    lock = client.lock("a")
    client.delete(lock.__enter__().key)
    successor = lock.__enter__()
    with pytest.raises(bellwether.LockLostError):
        lock.__exit__(None, None, None)
    successor.put("written", True)
    lock.__exit__(None, None, None)
