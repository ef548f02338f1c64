"""Lets one lock object serve many `with` blocks, in turn or from several threads or tasks.

Each block gets a context manager of its own, and so its own place in the lock's queue.
"""

import asyncio
import os
import threading
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncContextDecorator, ContextDecorator
from typing import Any, Generic

from ._steps import T


class _Blocks(Generic[T]):
    """The running blocks. If one has lost the lock, there can be several, and it must not release its successor."""

    def __init__(self) -> None:
        self._running: list[tuple[int, object, T]] = []

    def add(self, owner: object, block: T) -> None:
        self._running.append((os.getpid(), owner, block))

    def pop(self, owner: object) -> T:
        running = self._running.copy()
        if not running:
            raise RuntimeError("the lock is not held")
        # A forked child has begun its own blocks inside those of its parent, so it ends them first.
        running = [it for it in running if it[0] == os.getpid()] or running[::-1]
        # Frameworks may end a block on another thread or task than the one that began it.
        entry = next((it for it in running if it[1] is owner), running[0])
        self._running.remove(entry)
        return entry[2]


class Reusable(AbstractContextManager[T], ContextDecorator):
    def __init__(self, make: Callable[[], AbstractContextManager[T]]) -> None:
        self._make = make
        self._blocks: _Blocks[AbstractContextManager[T]] = _Blocks()

    def __enter__(self) -> T:
        block = self._make()
        held = block.__enter__()
        self._blocks.add(threading.current_thread(), block)
        return held

    def __exit__(self, *exception: Any) -> bool | None:  # noqa: PYI036 - it is passed on
        return self._blocks.pop(threading.current_thread()).__exit__(*exception)


class AsyncReusable(AbstractAsyncContextManager[T], AsyncContextDecorator):
    def __init__(self, make: Callable[[], AbstractAsyncContextManager[T]]) -> None:
        self._make = make
        self._blocks: _Blocks[AbstractAsyncContextManager[T]] = _Blocks()

    async def __aenter__(self) -> T:
        block = self._make()
        held = await block.__aenter__()
        self._blocks.add(asyncio.current_task(), block)
        return held

    async def __aexit__(self, *exception: Any) -> bool | None:  # noqa: PYI036 - it is passed on
        return await self._blocks.pop(asyncio.current_task()).__aexit__(*exception)
