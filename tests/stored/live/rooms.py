"""A room and a follower, for the tests of live keys."""

import asyncio
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Any

from holon_actors import Rejected, StoredActor, handler


@dataclass
class Talk:
    lines: list[str] = field(default_factory=list)
    banned: list[str] = field(default_factory=list)


class Room(StoredActor[Talk], raises=PermissionError):
    """A snapshot is a list, an event a string, and a broadcast anything else."""

    @handler
    def read(self, user: str = "") -> list[str]:
        if user in self.state.banned:
            raise PermissionError(user)
        return self.state.lines

    @handler
    def say(self, line: str, fails: bool = False) -> None:
        self.state.lines.append(line)
        self.emit(line)
        if fails:
            raise Rejected("undone")

    @handler
    def show(self, items: list[Any], fails: bool = False) -> None:
        for item in items:
            self.broadcast(item)
        if fails:
            raise Rejected("no")

    @handler
    def ban(self, user: str) -> None:
        self.state.banned.append(user)
        self.refresh_followers()
        self.broadcast(-1)

    @handler
    def list_members(self) -> list[str]:
        return self.members

    @handler
    def rest(self) -> None:
        self.stop()


class Watcher:
    """Collects the items of a follower, and its error."""

    def __init__(self, ref, message=None, member=None):
        self.seen = []
        self.error = None
        self.task = asyncio.create_task(
            self._watch(ref.follow(message or Room.read(), member=member))
        )

    async def _watch(self, items):
        try:
            async with aclosing(items):
                async for item in items:
                    self.seen.append(item)
        except Exception as error:  # noqa: BLE001
            self.error = error


async def watch(*args, **kwargs):
    """Return a watcher that has had the time for its first snapshot."""
    watcher = Watcher(*args, **kwargs)
    await asyncio.sleep(2)
    return watcher
