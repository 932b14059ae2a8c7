"""The dead letters of a group, in a stream of Redis."""

from __future__ import annotations

import logging
import re
from collections.abc import AsyncIterator, Sequence
from typing import Any, Self

from holon_actors.integrations.consuming.letters import DeadLetter, LetterNotFound
from holon_actors.integrations.consuming.source import Settled
from holon_actors.integrations.redis.connection import connect, disconnect
from holon_actors.integrations.redis.stream import Fields, retry_stream

LETTER_FIELDS = frozenset(
    {
        b"error",
        b"deliveries",
        b"source",
        b"group",
        b"entry",
        b"letter",
        b"holon-stack",
        b"holon-secrets",
    }
)
_PREFIX = b"holon-original-"
_TAKEN = re.compile(b"(?:%b)*(?:%b)" % (_PREFIX, b"|".join(LETTER_FIELDS)))

PAGE = 500

_logger = logging.getLogger("holon_actors")


# The fields of dead letters: those of the entry, and some that explain why it is a dead letter.
#
# A field of the entry with the name of one of those gets a prefix, so that nothing is lost. A
# dead letter that is given back keeps the prefixes, as it has the field `letter`. Its consumer
# removes them.


def letter_fields(settled: Settled, stream: str, group: str) -> Fields:
    """Return the dead letter of an entry."""
    entry = settled.message.origin
    kept = {
        _PREFIX + name if _TAKEN.fullmatch(name) else name: value
        for name, value in entry.fields.items()
    }
    reason = settled.reason or ""
    if b"data" not in entry.fields:  # that suits a flow without required parameters
        reason = f"the field 'data' is missing, so the flow had no input: {reason}"
    own = {
        b"error": reason.encode("utf-8", "replace"),
        b"deliveries": str(settled.message.attempts).encode(),
        b"source": stream.encode(),
        b"group": group.encode(),
        b"entry": entry.id,
    }
    if settled.stack:
        own[b"holon-stack"] = settled.stack.encode("utf-8", "replace")
    if settled.secrets:
        own[b"holon-secrets"] = settled.secrets.encode()
    return kept | own


def original_fields(letter: Fields) -> Fields:
    """Return the fields that the entry of a dead letter had."""
    return {
        name.removeprefix(_PREFIX) if _TAKEN.fullmatch(name) else name: value
        for name, value in letter.items()
        if name not in LETTER_FIELDS
    }


class RedisDeadLetters:
    """Reads the dead-letter stream `dlq`. Replayed dead letters are looked up in the retry
    stream.

    A dead letter has the fields of the original entry, plus `error`, `deliveries`, `source`,
    `group`, `entry` and `holon-stack`. If the entry already has a field with one of these names, or
    a field named `letter`, that field gets the prefix `holon-original-`. A replay restores its
    name.

    The retry stream is `{STREAM}.GROUP.retry`. If the stream's name contains `{`, the retry stream
    is `STREAM.GROUP.retry`. In a cluster, if that name would fall into another hash slot (as for
    `orders{}`), it is `{NUMBER}STREAM.GROUP.retry`. The user needs `XRANGE`, `XADD` and `XDEL` on
    it and on `dlq`, and `XINFO` and `XPENDING` to delete processed replays.
    """

    def __init__(self, *, url: str, stream: str, group: str, dlq: str) -> None:
        self._client = connect(url, "RedisDeadLetters")
        self._stream = stream
        self._group = group
        self._letters = dlq
        self._retries = retry_stream(stream, group, url)

    async def read(self, limit: int | None = None) -> Sequence[DeadLetter]:
        """Return the dead letters, oldest first."""
        replayed = {fields.get(b"letter") async for _, fields in self._entries(self._retries)}
        found: list[DeadLetter] = []
        async for each, fields in self._entries(self._letters):
            if limit is not None and len(found) >= limit:
                break
            own = fields.get(b"source"), fields.get(b"group")
            if own == (self._stream.encode(), self._group.encode()):
                found.append(
                    self._dead_letter(each, fields, is_replayed=self._mark(each) in replayed)
                )
        return found

    async def _entries(self, stream: str, last: str = "+") -> AsyncIterator[tuple[bytes, Fields]]:
        """Yield the entries up to `last`, page by page."""
        after = "-"
        while page := await self._page(stream, after, last):
            for each, fields in page:
                yield each, fields
            after = "(" + page[-1][0].decode()

    async def _page(self, stream: str, first: str, last: str) -> Any:
        return await self._client.xrange(stream, first, last, count=PAGE)

    def _mark(self, letter: bytes) -> bytes:
        """Return the mark by which the other stream records that a dead letter was replayed."""
        return self._letters.encode() + b"/" + letter

    def _dead_letter(
        self, each: bytes, fields: dict[bytes, bytes], *, is_replayed: bool
    ) -> DeadLetter:
        others = original_fields(fields)
        content = others.pop(b"data", b"")
        return DeadLetter(
            id=each.decode(),
            time=int(each.partition(b"-")[0]) / 1000,
            source=self._stream,
            place=fields.get(b"entry", b"").decode(),
            group=self._group,
            error=fields.get(b"error", b"").decode("utf-8", "replace"),
            attempts=int(fields.get(b"deliveries", b"0")),
            content=content,
            headers={_text(name): _text(value) for name, value in others.items()},
            replayed=is_replayed,
            stack=_text(fields.get(b"holon-stack", b"")),
            secrets=_text(fields.get(b"holon-secrets", b"")),
        )

    async def replay(self, letters: Sequence[DeadLetter]) -> None:
        """Redeliver dead letters to the group that failed on them, and to no other group."""
        for letter in letters:
            page = await self._page(self._letters, letter.id, letter.id)
            if not page:
                raise LetterNotFound(f"the dead letter {letter.id!r} has already been dropped")
            ((each, fields),) = page
            kept = {name: value for name, value in fields.items() if name not in LETTER_FIELDS}
            entry: dict[Any, Any] = {**kept, b"letter": self._mark(each)}
            await self._client.xadd(self._retries, entry)

    async def drop(self, letters: Sequence[DeadLetter]) -> None:
        """Delete dead letters. Their replays go with them, if the group has processed those."""
        if letters:
            await self._client.xdel(self._letters, *(letter.id for letter in letters))
        try:
            await self._drop_replays()
        except Exception as error:  # noqa: BLE001  # the dead letters are gone
            _logger.warning("processed replays stay in the stream %s: %r", self._retries, error)

    async def _drop_replays(self) -> None:
        """Delete the oldest replays that are processed, and whose dead letters are gone. They would
        run again if the group vanished.
        """
        client, name = self._client, self._group.encode()
        if not await self._page(self._retries, "-", "+"):
            return
        groups = await client.xinfo_groups(self._retries)
        if (group := next((each for each in groups if each["name"] == name), None)) is None:
            return
        last = group["last-delivered-id"].decode()
        if (pending := (await client.xpending(self._retries, self._group))["min"]) is not None:
            last = "(" + pending.decode()
        done = {each: f.get(b"letter", b"") async for each, f in self._entries(self._retries, last)}
        kept = {self._mark(each) async for each, _ in self._entries(self._letters)}
        own = self._mark(b"")
        if gone := [
            each for each, mark in done.items() if mark.startswith(own) and mark not in kept
        ]:
            await client.xdel(self._retries, *gone)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await disconnect(self._client)


def _text(value: bytes) -> str:
    return value.decode("utf-8", "replace")
