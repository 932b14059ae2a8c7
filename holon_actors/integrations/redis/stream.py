"""The commands of a consumer group, as plain values in and out."""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from holon_actors.integrations.redis.scripts import LEAVE

if TYPE_CHECKING:
    from redis.asyncio import Redis

__all__ = ["Entry", "Fields", "GroupReader", "retry_stream"]

_HELD_MAX = 10_000
_LONG_MS = 10**9
_FIRST = b"0-0"
_TRIMMED = "%d entries were trimmed before the flow processed them"

_logger = logging.getLogger("holon_actors")

Fields = dict[bytes, bytes]


@dataclass(frozen=True, slots=True)
class Entry:
    """An entry, and how often it was delivered to somebody."""

    stream: str
    id: bytes
    fields: Fields
    deliveries: int


def retry_stream(stream: str, group: str) -> str:
    """Return the stream with letters that are given back to a group, and to no other. In a cluster
    it is at the node that has the stream.
    """
    return f"{stream}.{group}.retry" if "{" in stream else f"{{{stream}}}.{group}.retry"


class GroupReader:
    """Some streams, as one consumer of one group sees them."""

    def __init__(self, client: Redis, streams: Sequence[str], group: str, consumer: str) -> None:
        self.client = client
        self.streams = streams
        self.group = group
        self.consumer = consumer

    async def create_groups(self) -> None:
        """Make the groups, from the first entry on, unless they are there."""
        from redis.exceptions import ResponseError  # noqa: PLC0415  # an extra, which is there

        for stream in self.streams:
            try:
                await self.client.xgroup_create(stream, self.group, id="0", mkstream=True)
            except ResponseError as error:
                if "BUSYGROUP" not in str(error):
                    raise

    async def read_new(self, count: int, wait_ms: int) -> list[Entry]:
        """Return new entries, and wait for the first."""
        new: dict[Any, Any] = dict.fromkeys(self.streams, ">")
        found = await self.client.xreadgroup(
            self.group, self.consumer, new, count=count, block=wait_ms
        )
        return [Entry(name, each, fields, 1) for name, each, fields in _entries(found)]

    async def read_own(self) -> list[Entry]:
        """Return the entries that a consumer of this name had when it ended."""
        every: dict[Any, Any] = dict.fromkeys(self.streams, "0")
        found = _entries(await self.client.xreadgroup(self.group, self.consumer, every))
        return await self._counted(found)

    async def claim(self, count: int, idle_ms: int) -> list[Entry]:
        """Take over entries that nobody has worked on for a while. One command looks at a few
        entries only, and those that others work on may come first.
        """
        found: list[tuple[str, bytes, Any]] = []
        for stream in self.streams:
            after: Any = _FIRST
            while len(found) < count:
                after, entries, *gone = await self.client.xautoclaim(
                    stream, self.group, self.consumer, idle_ms, after, count - len(found)
                )
                found += [(stream, each, fields) for each, fields in entries]
                if gone and gone[0]:  # Redis 7 and later forget them by this command
                    _logger.warning(_TRIMMED, len(gone[0]))
                if after == _FIRST:
                    break
        return await self._counted(found)

    async def _counted(self, found: Sequence[tuple[str, bytes, Any]]) -> list[Entry]:
        """Add how often each was delivered. The server counts that, as a consumer that was killed
        cannot. Entries that were trimmed away have no fields any more: nobody can work on them.
        """
        if gone := [Entry(stream, each, {}, 0) for stream, each, fields in found if not fields]:
            _logger.warning(_TRIMMED, len(gone))
            await self.acknowledge(gone)
            found = [each for each in found if each[2]]
        if not found:
            return []
        async with self.client.pipeline(transaction=False) as commands:
            for stream, each, _ in found:
                commands.xpending_range(stream, self.group, each, each, 1)
            pending = await commands.execute()
        return [
            Entry(stream, each, fields, int(known[0]["times_delivered"]))
            for (stream, each, fields), known in zip(found, pending, strict=True)
            if known
        ]

    async def deliver_again(self, entry: Entry) -> bool:
        """Count another attempt at an entry. Returns False if it is another consumer's by now."""
        pending = await self.client.xpending_range(entry.stream, self.group, entry.id, entry.id, 1)
        if not pending:  # it is done, or was trimmed away: then this is the only copy of it
            return not await self.client.xrange(entry.stream, entry.id, entry.id)
        if pending[0]["consumer"] != self.consumer.encode():
            return False
        await self.client.xclaim(entry.stream, self.group, self.consumer, 0, [entry.id])
        return True

    async def keep(self, entries: Iterable[Entry]) -> None:
        """Let nobody take over entries that are still worked on."""
        for stream, ids in _by_stream(entries).items():
            await self.client.xclaim(stream, self.group, self.consumer, 0, ids, justid=True)

    async def acknowledge(self, entries: Iterable[Entry]) -> None:
        """Say that entries are done."""
        for stream, ids in _by_stream(entries).items():
            await self.client.xack(stream, self.group, *ids)

    async def lag(self) -> int | None:
        """Return how many entries nobody in the group has had. None if Redis does not know."""
        total = 0
        for stream in self.streams:
            for group in await self.client.xinfo_groups(stream):
                if group["name"] == self.group.encode():
                    if group.get("lag") is None:
                        return None
                    total += int(group["lag"])
        return total

    async def give_back(self, begun: Collection[bytes] = ()) -> None:
        """Let others take over at once what this consumer has, as if it had never had it. Also what
        was on its way as the last read was cancelled. Of the entries in `begun` the attempt counts.
        """
        for stream in self.streams:
            pending = await self.client.xpending_range(
                stream, self.group, "-", "+", _HELD_MAX, self.consumer
            )
            async with self.client.pipeline(transaction=False) as commands:
                for each in pending:
                    if int(each["time_since_delivered"]) >= _LONG_MS:
                        continue  # it was given back before
                    commands.xclaim(
                        stream,
                        self.group,
                        self.consumer,
                        0,
                        [each["message_id"]],
                        idle=_LONG_MS,
                        retrycount=max(
                            0, int(each["times_delivered"]) - (each["message_id"] not in begun)
                        ),
                        justid=True,
                    )
                await commands.execute()

    async def leave(self) -> None:
        """Remove this consumer, if it has no entries that others would have to take over."""
        leave = self.client.register_script(LEAVE)
        for stream in self.streams:
            await leave([stream], [self.group, self.consumer])


def _by_stream(entries: Iterable[Entry]) -> dict[str, list[Any]]:
    found: dict[str, list[Any]] = {}
    for entry in entries:
        found.setdefault(entry.stream, []).append(entry.id)
    return found


def _entries(found: Any) -> list[tuple[str, bytes, Fields]]:
    """Return stream, id and fields of each entry. The older protocol has lists, the newer one a
    dict of batches.
    """
    entries = []
    for name, batches in found.items() if isinstance(found, dict) else found or ():
        batch = (
            [entry for each in batches for entry in each] if isinstance(found, dict) else batches
        )
        entries += [(name.decode(), each, fields or {}) for each, fields in batch]
    return entries
