"""The Python clients' part in `test_conformance.py`, which says what it must print.

Usage: conformance.py blocking|asyncio
"""

import asyncio
import sys
import threading
import time

import bellwether


def say(*words):
    sys.stdout.write(" ".join(map(str, words)) + "\n")
    sys.stdout.flush()


def report(last, **followers):
    for name, follower in followers.items():
        error = follower.error
        if error and not last.get(name):
            say(name, "error", error)
        last[name] = error


def blocking():
    client, last = bellwether.Client(), {}
    view = client.view("config/", on_change=lambda view: say("view", view["n"]))
    watch = client.watch("config/")

    def follow():
        try:
            for change in watch:
                say("watch", change.value)
        except bellwether.Error as error:
            say("watch error", error)

    threading.Thread(target=follow, daemon=True).start()
    with client.lock("blocking", on_lost=lambda: say("lock error")):
        say("lock held")
        while True:
            report(last, view=view, watch=watch)
            time.sleep(0.05)


async def with_asyncio():
    client, last = bellwether.AsyncClient(), {}
    view = await client.view("config/", on_change=lambda view: say("view", view["n"]))
    watch = await client.watch("config/")

    async def follow():
        try:
            async for change in watch:
                say("watch", change.value)
        except bellwether.Error as error:
            say("watch error", error)

    async def hold():
        try:
            async with client.lock("asyncio", cancel_on_loss=True):
                say("lock held")
                await asyncio.Event().wait()
        except bellwether.LockLostError as error:
            say("lock error", error)

    async def observe():
        while True:
            report(last, view=view, watch=watch)
            await asyncio.sleep(0.05)

    await asyncio.gather(follow(), hold(), observe())


if __name__ == "__main__":
    blocking() if sys.argv[1] == "blocking" else asyncio.run(with_asyncio())
