"""Runs a command under the lock `job`.

Usage: contender.py blocking|asyncio TTL COMMAND...
"""

import asyncio
import subprocess
import sys

import bellwether

form, ttl, *command = sys.argv[1:]


async def with_asyncio():
    async with bellwether.AsyncClient() as client, client.lock("job", ttl=int(ttl)):
        await asyncio.to_thread(subprocess.run, command, check=True)


if form == "asyncio":
    asyncio.run(with_asyncio())
else:
    with bellwether.Client() as client, client.lock("job", ttl=int(ttl)):
        subprocess.run(command, check=True)
