"""Prints the CPU time of one get in microseconds, for each number of callers that share a client.

Usage: get_cost.py Client|AsyncClient|aetcd URL CALLERS...
"""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import aetcd  # type: ignore[import-not-found, import-untyped, unused-ignore]
import bellwether

CALLS = 2000


def with_threads(url: str, callers: int) -> float:
    with bellwether.Client(url, timeout=60) as client, ThreadPoolExecutor(callers) as pool:
        # The first pass opens the connections.
        for _ in range(2):
            began = time.process_time()
            list(pool.map(lambda _: [client.get("color") for _ in range(CALLS // callers)], range(callers)))
        return time.process_time() - began


async def with_tasks(get: Callable[[], Awaitable[object]], callers: int) -> float:
    async def call_in_turn() -> None:
        for _ in range(CALLS // callers):
            await get()

    for _ in range(2):
        began = time.process_time()
        await asyncio.gather(*(call_in_turn() for _ in range(callers)))
    return time.process_time() - began


async def with_asyncio(library: str, url: str, callers: int) -> float:
    if library == "aetcd":
        async with aetcd.Client(urlsplit(url).hostname, urlsplit(url).port) as peer:
            return await with_tasks(lambda: peer.get(b"color"), callers)
    async with bellwether.AsyncClient(url, timeout=60) as client:
        return await with_tasks(lambda: client.get("color"), callers)


def main(library: str, url: str, *numbers: str) -> None:
    for callers in map(int, numbers):
        is_blocking = library == "Client"
        seconds = with_threads(url, callers) if is_blocking else asyncio.run(with_asyncio(library, url, callers))
        print(seconds / CALLS * 1e6)


if __name__ == "__main__":
    main(*sys.argv[1:])
