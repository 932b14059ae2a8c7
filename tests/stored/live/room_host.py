"""Hosts rooms until its input ends. It also runs on the previous release."""

import asyncio
import logging
import sys

from holon_actors import ActorSystem
from tests.stored.live.rooms import Room


async def host(store):
    async with ActorSystem("host", bind="tcp://127.0.0.1:0") as system:
        system.cluster.host(Room, store=store)
        await asyncio.to_thread(sys.stdin.read)


def main():
    logging.basicConfig(stream=sys.stdout)
    asyncio.run(host(sys.argv[1]))
