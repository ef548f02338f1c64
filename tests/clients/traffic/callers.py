"""The Python clients' part in `scenario.py`, which says what they must print.

Usage: callers.py asyncio|threads ENDPOINTS RATE, in a directory with `ca.crt`.
"""

import asyncio
import contextlib
import itertools
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import bellwether

THREADS = 200
# Local reads have threads of their own, or else they would wait for those of the stuck writes.
LOCAL_READ_THREADS = 50
OPTIONS = {"cacert": "ca.crt", "user": "root", "password": "secret"}
LOCK = {"name": "traffic", "ttl": 10, "on_lost": lambda: say("lost")}


def say(word, *details):
    # One write, so that the lines of threads do not mix.
    sys.stdout.write(" ".join(map(str, [word, time.time(), *details])) + "\n")


@contextlib.contextmanager
def reporting(number, prefix=""):
    try:
        yield
        say(f"{prefix}ok", number)
    except bellwether.Error as error:
        say(prefix + ("unknown" if isinstance(error, bellwether.OutcomeUnknownError) else "failed"), number, error)


def request(client, number):
    return client.increment(f"count/{number}") if number % 2 else client.get("color")


def schedule(rate):
    """Yields the number of each call and the seconds until it is due, until the input ends."""
    reader = threading.Thread(target=sys.stdin.read)
    reader.start()
    say("began")
    sys.stdout.flush()
    began = time.monotonic()
    for number in itertools.takewhile(lambda _: reader.is_alive(), itertools.count()):
        yield number, began + number / rate - time.monotonic()


async def with_asyncio(endpoints, rate):
    async def call(number):
        with reporting(number):
            await request(client, number)

    async def read_locally(number: int) -> None:
        with reporting(number, "local-"):
            await client.get("color", stale=True)

    calls = set()
    async with bellwether.AsyncClient(endpoints, **OPTIONS) as client, client.lock(**LOCK):
        for number, early in schedule(rate):
            if early > 0:
                await asyncio.sleep(early)
            for work in [call] if number % 10 else [call, read_locally]:
                calls.add(task := asyncio.create_task(work(number)))
                task.add_done_callback(calls.discard)
        await asyncio.gather(*calls)


def with_threads(endpoints, rate):
    def call(number):
        with reporting(number):
            request(client, number)

    def read_locally(number: int) -> None:
        with reporting(number, "local-"):
            client.get("color", stale=True)

    with (
        bellwether.Client(endpoints, **OPTIONS) as client,
        client.lock(**LOCK),
        ThreadPoolExecutor(THREADS) as pool,
        ThreadPoolExecutor(LOCAL_READ_THREADS) as readers,
    ):
        for number, early in schedule(rate):
            time.sleep(max(early, 0))
            pool.submit(call, number)
            if number % 10 == 0:
                readers.submit(read_locally, number)


if __name__ == "__main__":
    form, endpoints, rate = sys.argv[1:]
    # The loss has been printed.
    with contextlib.suppress(bellwether.LockLostError):
        if form == "asyncio":
            asyncio.run(with_asyncio(endpoints, int(rate)))
        else:
            with_threads(endpoints, int(rate))
