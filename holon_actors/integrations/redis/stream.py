"""Wraps the commands of a Redis consumer group, with plain values in and out.

An entry is *pending* from its delivery to a consumer until its acknowledgement. Its delivery count
is its number of attempts. Redis raises the count with each delivery, so a delivery that leads to no
attempt has to be taken back. `source` explains how entries are renewed, claimed and released.

An error response raises `BrokerRefused`.
"""

from __future__ import annotations

from binascii import crc_hqx
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import chain
from itertools import count as numbers
from typing import TYPE_CHECKING, Any

from holon_actors.integrations.consuming.source import BrokerRefused
from holon_actors.integrations.redis.rejections import Naming, is_group_missing, rejection
from holon_actors.integrations.redis.scripts import LEAVE, MISSING

if TYPE_CHECKING:
    from redis.asyncio import Redis


# An entry is released by setting its idle time to this, so that any member may claim it at once.
_RELEASED_MS = 10**9
_HELD_MAX = 10_000  # the most pending entries that one request lists, by default
_SLOTS = 16_384  # the number of hash slots in a cluster
_NO_ENTRY = b"0-0"  # an id that no entry can have
# an id with the highest possible time, after which a read finds nothing
_LAST_ID = b"%d-0" % (2**64 - 1)

Fields = dict[bytes, bytes]
Key = tuple[str, bytes]  # a stream, and an id in it


@dataclass(frozen=True, slots=True)
class Entry:
    """An entry, and how often it was delivered."""

    stream: str
    id: bytes
    fields: Fields
    deliveries: int
    original_id: bytes | None = None  # For a replayed dead letter, the id of the original entry.

    @property
    def timestamp_ms(self) -> int:
        """When the original entry was added. Redis starts each id with that time."""
        milliseconds, _, _ = (self.original_id or self.id).partition(b"-")
        return int(milliseconds)

    @property
    def key(self) -> Key:
        """The stream and the id."""
        return self.stream, self.id


@dataclass(frozen=True, slots=True)
class Pending:
    """An entry that was delivered to a consumer, and not acknowledged."""

    stream: str
    id: bytes
    consumer: str
    deliveries: int
    is_released: bool = False  # whether its consumer has given it back to the group

    @property
    def key(self) -> Key:
        """The stream and the id."""
        return self.stream, self.id


def retry_stream(stream: str, group: str, url: str = "") -> str:
    """Return the name of the stream through which dead letters are replayed to one group.

    If `url` is that of a cluster, the name is in the hash slot of `stream`, because one command
    reads both.
    """
    name = f"{stream}.{group}.retry"
    usual = name if "{" in stream else f"{{{stream}}}.{group}.retry"
    slot = _slot(stream)
    scheme, _, _ = url.partition(":")
    if not scheme.endswith("+cluster") or _slot(usual) == slot:
        return usual
    # The stream's name has braces that are no hash tag, so it cannot become one. Use the first
    # number that hashes to the same slot.
    tag = next(n for n in numbers() if crc_hqx(b"%d" % n, 0) % _SLOTS == slot)
    return f"{{{tag}}}{name}"


def _slot(key: str) -> int:
    """Return the hash slot of a key in a cluster: that of its `{tag}`, or of the whole key."""
    _, _, after_brace = key.partition("{")
    tag, closing, _ = after_brace.partition("}")
    hashed = tag if tag and closing else key
    return crc_hqx(hashed.encode(), 0) % _SLOTS


class GroupReader:
    """Some streams, as one consumer of one group sees them."""

    def __init__(self, client: Redis, streams: Sequence[str], group: str, consumer: str) -> None:
        self.client = client
        self.streams = streams
        self.group = group
        self.consumer = consumer

    # --- the group ---

    async def missing_groups(self) -> list[str]:
        """Return the streams that do not exist, or do not have the group."""
        return [stream for stream in self.streams if await self._group_of(stream) is None]

    async def _group_of(self, stream: str) -> dict[str, Any] | None:
        """Return what XINFO reports of the group, or None if the stream or the group is missing."""
        try:
            with Naming("XINFO GROUPS", stream):
                groups = await self.client.xinfo_groups(stream)
        except BrokerRefused as rejected:
            if is_group_missing(rejected):
                return None
            raise
        return next((group for group in groups if group["name"] == self.group.encode()), None)

    async def create_groups(self) -> None:
        """Create the missing groups, from the first entry on. A full Redis would reject the command
        also for a group that exists.
        """
        for stream in await self.missing_groups():
            # Entries that were removed before the group existed must not count as its loss.
            removed = await self._removed_from(stream)
            try:
                with Naming("XGROUP CREATE", stream):
                    await self.client.xgroup_create(
                        stream, self.group, id="0", mkstream=True, entries_read=removed or None
                    )
            except BrokerRefused as rejected:
                if "BUSYGROUP" not in str(rejected):
                    raise

    async def _removed_from(self, stream: str) -> int:
        """Return how many entries were ever removed from a stream, or 0 if Redis does not say."""
        try:
            with Naming("XINFO STREAM", stream):
                info = await self.client.xinfo_stream(stream)
        except BrokerRefused:
            return 0  # There is no stream yet, or the next command will show the problem.
        return int(info.get("entries-added", info["length"]) - info["length"])

    async def check_commands(self) -> None:
        """Send the commands of a consumer in a form that changes nothing, to see any rejection."""
        for stream in self.streams:
            await self.acknowledge([(stream, _NO_ENTRY)])
            await self.keep([(stream, _NO_ENTRY)])
        with Naming("XREADGROUP", *self.streams):
            nothing: dict[Any, Any] = dict.fromkeys(self.streams, _LAST_ID)
            await self.client.xreadgroup(self.group, self.consumer, nothing, count=1)

    async def check_target(self, stream: str) -> None:
        """Raise what adding an entry to a stream would be rejected for. Adds none."""
        try:
            with Naming("XADD", stream):
                await self.client.xadd(stream, {"data": ""}, id=_NO_ENTRY, nomkstream=True)
        except BrokerRefused as rejected:
            # Redis checks the id last, so a complaint about the id means that all else is fine.
            if "0-0" not in str(rejected.__cause__):
                raise

    async def lag(self) -> int | None:
        """Return how many entries no member of the group has had. None if Redis does not know."""
        total = 0
        for stream in self.streams:
            group = await self._group_of(stream)
            if group is None or group.get("lag") is None:
                return None
            total += int(group["lag"])
        return total

    async def remove_consumer(self, name: str) -> None:
        """Remove a consumer, if it has no entries that others would have to take over."""
        client: Any = self.client
        for stream in self.streams:
            with Naming("EVAL", stream):
                await client.eval(LEAVE, 1, stream, self.group, name)

    # --- entries ---

    async def read_new(self, count: int, wait_ms: int) -> list[Entry]:
        """Return new entries, and wait for the first."""
        new: dict[Any, Any] = dict.fromkeys(self.streams, ">")
        with Naming("XREADGROUP", *self.streams):
            response = await self.client.xreadgroup(
                self.group, self.consumer, new, count=count, block=wait_ms
            )
        return [Entry(name, entry_id, fields, 1) for name, entry_id, fields in _entries(response)]

    async def pending(
        self, idle_ms: int, count: int = _HELD_MAX, *, only_own: bool = False
    ) -> list[Pending]:
        """Return up to `count` pending entries of each stream that are idle for `idle_ms`.

        With `only_own`, only those of this consumer.
        """
        consumer = self.consumer if only_own else None
        entries = []
        for stream in self.streams:
            with Naming("XPENDING", stream):
                rows = await self.client.xpending_range(
                    stream, self.group, "-", "+", count, consumer, idle_ms
                )
            entries += [_pending(stream, row) for row in rows]
        return entries

    async def missing(self, keys: Sequence[Key]) -> list[Key]:
        """Return the entries that were trimmed or deleted."""
        gone = []
        try:
            for stream, ids in _by_stream(keys).items():
                with Naming("EVAL", stream):
                    missing_ids = await self.client.eval(MISSING, 1, stream, *ids)
                gone += [(stream, entry_id) for entry_id in missing_ids]
        except BrokerRefused:  # A consumer also works without the permission for scripts.
            return await self._missing_by_reading(keys)
        return gone

    async def _missing_by_reading(self, keys: Sequence[Key]) -> list[Key]:
        """Do as `missing`, but download the entries, which a stop may not have the time for."""
        async with self.client.pipeline(transaction=False) as commands:
            for stream, entry_id in keys:
                commands.xrange(stream, entry_id, entry_id)
            responses = await self._execute(commands, "XRANGE", keys)
        return [key for key, entries in zip(keys, responses, strict=True) if not entries]

    async def claim(
        self, candidates: Sequence[Pending], idle_ms: int, *, counts: bool = True
    ) -> list[Entry]:
        """Take over the candidates that are still idle, and still in their stream.

        The claim counts as a delivery if `counts` is true.
        """
        added = 1 if counts else 0
        async with self.client.pipeline(transaction=False) as commands:
            for entry in candidates:
                place = entry.stream, self.group, self.consumer
                commands.xclaim(*place, idle_ms, [entry.id], retrycount=entry.deliveries + added)
            responses = await self._execute(commands, "XCLAIM", [entry.key for entry in candidates])
        claimed = []
        for entry, response in zip(candidates, responses, strict=True):
            if not response:
                continue
            _, fields = response[0]
            if fields:  # Redis 6.2 returns nil for an entry that was deleted.
                claimed.append(Entry(entry.stream, entry.id, fields, entry.deliveries + added))
        return claimed

    async def deliver_again(self, entry: Entry, deliveries: int) -> bool:
        """Count another attempt at an entry. Returns False if it is another consumer's by now. The
        count is set and not raised, since the client resends a command whose response is lost.
        """
        try:
            with Naming("XPENDING", entry.stream):
                rows = await self.client.xpending_range(
                    entry.stream, self.group, entry.id, entry.id, 1
                )
        except BrokerRefused as rejected:
            if not is_group_missing(rejected):
                raise
            rows = []
        # The entry is not pending. Either another member has finished it, or it was trimmed, and
        # then this member has the only copy.
        if not rows:
            return bool(await self.missing([entry.key]))
        if rows[0]["consumer"] != self.consumer.encode():
            return False
        await self._claim_ids(entry.stream, [entry.id], deliveries)
        return True

    async def keep(self, keys: Iterable[Key]) -> None:
        """Renew entries, so that other members do not claim them."""
        for stream, ids in _by_stream(keys).items():
            await self._claim_ids(stream, ids)

    async def _claim_ids(self, stream: str, ids: list[Any], deliveries: int | None = None) -> None:
        """Claim entries for this consumer, which resets their idle time.

        Their delivery count is set to `deliveries`, or stays as it is for None.
        """
        with Naming("XCLAIM", stream):
            await self.client.xclaim(
                stream, self.group, self.consumer, 0, ids, retrycount=deliveries, justid=True
            )

    async def acknowledge(self, keys: Iterable[Key]) -> int:
        """Acknowledge entries. Returns how many of them were pending."""
        count = 0
        for stream, ids in _by_stream(keys).items():
            with Naming("XACK", stream):
                count += await self.client.xack(stream, self.group, *ids)
        return count

    async def release(self, deliveries: dict[Key, int]) -> None:
        """Let any consumer take over entries at once, with these delivery counts."""
        async with self.client.pipeline(transaction=False) as commands:
            for (stream, entry_id), count in deliveries.items():
                place = stream, self.group, self.consumer
                commands.xclaim(
                    *place, 0, [entry_id], idle=_RELEASED_MS, retrycount=count, justid=True
                )
            await self._execute(commands, "XCLAIM", deliveries)

    async def _execute(self, commands: Any, name: str, keys: Iterable[Key]) -> list[Any]:
        """Run a pipeline with one command for each key."""
        client: Any = self.client
        responses: list[Any] = await client.execute_pipeline(commands)
        for (stream, _), response in zip(keys, responses, strict=True):
            if isinstance(response, Exception):
                raise rejection(response, name, stream)
        return responses


def _pending(stream: str, row: dict[str, Any]) -> Pending:
    consumer = row["consumer"].decode("utf-8", "replace")
    is_released = int(row["time_since_delivered"]) >= _RELEASED_MS
    return Pending(stream, row["message_id"], consumer, int(row["times_delivered"]), is_released)


def _by_stream(keys: Iterable[Key]) -> dict[str, list[Any]]:
    ids: dict[str, list[Any]] = {}
    for stream, entry_id in keys:
        ids.setdefault(stream, []).append(entry_id)
    return ids


def _entries(response: Any) -> list[tuple[str, bytes, Fields]]:
    """Return the stream, the id and the fields of each entry in a response to XREADGROUP."""
    if isinstance(response, dict):
        # In RESP3, each stream has a list of batches.
        streams = [(name, chain.from_iterable(batches)) for name, batches in response.items()]
    else:
        streams = response or []
    entries = []
    for name, batch in streams:
        entries += [(name.decode(), entry_id, fields or {}) for entry_id, fields in batch]
    return entries
