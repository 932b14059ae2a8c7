"""A keyed actor that records its messages."""

import asyncio

from holon_actors import Actor, ActorRef, handler, register_error


@register_error
class Rejected(Exception):
    pass


class Log(Actor, raises=Rejected):
    def __init__(self, key):
        self.key = key
        self.entries = []
        self.cancelled_count = 0

    @handler
    def add(self, entry: object) -> int:
        self.entries.append(entry)
        return len(self.entries)

    @handler
    def read(self) -> list:
        return self.entries

    @handler
    def locate(self) -> str:
        return self.system.name

    @handler
    def reject(self) -> None:
        raise Rejected("no", 7)

    @handler
    def find(self, key: str) -> ActorRef:
        return self.system.cluster.ref(Log, key)

    @handler
    async def locate_other(self, key: str) -> str:
        return await self.system.cluster.ref(Log, key).ask(Log.locate())

    @handler(cancellable=True)
    async def wait(self) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            self.cancelled_count += 1

    @handler
    def count_cancelled(self) -> int:
        return self.cancelled_count

    @handler
    def count_to(self, end: int):
        yield from range(end)
