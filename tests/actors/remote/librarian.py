"""A node of a mixed fleet, whose actors use streams and `cancellable=` only where those exist.

It prints the address of its librarian. Then it reads the address of a poet, and prints what an ask
of the poet's generator raises. It ends with its input.
"""

import asyncio
import sys

from holon_actors import Actor, ActorRef, ActorSystem, MessageUnhandled, handler

# `main` runs on the last release, and the tests import this module on this version.
CAN_STREAM = hasattr(ActorRef, "stream")
CANCELLABLE = {"cancellable": True} if CAN_STREAM else {}


class Librarian(Actor):
    def started(self):
        self.is_waiting = asyncio.Event()
        self.is_released = asyncio.Event()

    @handler
    def list_titles(self) -> list[str]:
        return ["Emma", "Ulysses"]

    @handler(concurrent=2, **CANCELLABLE)
    async def wait_for_release(self) -> None:
        self.is_waiting.set()
        await self.is_released.wait()

    @handler(concurrent=2)
    async def wait_for_waiter(self) -> None:
        await self.is_waiting.wait()

    @handler
    def release(self) -> None:
        self.is_released.set()


class Poet(Actor):
    if CAN_STREAM:

        @handler
        def recite(self):
            yield "ode"

    else:

        @handler
        def recite(self):
            return ["ode"]


async def serve() -> None:
    async with ActorSystem("library", bind="tcp://127.0.0.1:0", ask_timeout=60) as system:
        print(system.spawn(Librarian).address, flush=True)  # noqa: T201
        poet = system.ref((await asyncio.to_thread(sys.stdin.readline)).strip())
        try:
            print(await poet.ask(Poet.recite()), flush=True)  # noqa: T201
        except MessageUnhandled as error:
            print(error, flush=True)  # noqa: T201
        await asyncio.to_thread(sys.stdin.read)


def main() -> None:
    asyncio.run(serve())
