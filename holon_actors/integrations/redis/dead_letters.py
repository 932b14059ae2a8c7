"""Stores, lists, replays and drops the dead letters of a Redis consumer group.

When a group gives up on an entry, its consumer copies the entry to the dead-letter stream, and adds
fields that say where and why it failed. Several groups may share one dead-letter stream.

A replay cannot go to the source stream, where every other group would process it again. It goes to
the group's own *retry stream*, with a field `letter` that refers to the dead letter. That reference
is also the only record that the dead letter was replayed.

The entry may already have a field named like one that Holon adds. Such a field is escaped with a
prefix: `error` becomes `holon-original-error`. A replay keeps the prefix, because it has Holon's
field `letter`, and the consumer removes the prefix with `original_fields`.
"""

import logging
import re
from collections.abc import AsyncIterator, Sequence
from typing import Any, Self

from holon_actors.integrations.consuming.letters import SECRET_FIELDS, DeadLetter, LetterNotFound
from holon_actors.integrations.consuming.source import Settled
from holon_actors.integrations.redis.connection import connect, disconnect
from holon_actors.integrations.redis.stream import Entry, Fields, retry_stream
from holon_actors.util.values.secret_types import MASK

# The fields that Holon adds to a dead letter or to its replay.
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
_ESCAPE_PREFIX = b"holon-original-"
# A name that already looks escaped is reserved too, so that removing one prefix always restores it.
_RESERVED_NAME = re.compile(b"(?:%b)*(?:%b)" % (_ESCAPE_PREFIX, b"|".join(LETTER_FIELDS)))

PAGE = 500  # entries per XRANGE call

_logger = logging.getLogger("holon_actors")


def letter_fields(settled: Settled[Entry], stream: str, group: str) -> Fields:
    """Return the fields of the dead letter for an entry of `stream` that `group` gave up on."""
    entry = settled.message.origin
    escaped = {_escape(name): value for name, value in entry.fields.items()}
    reason = settled.reason or ""
    # An entry without `data` is valid for a flow that needs no input, so it was not rejected. Now
    # that the flow has failed, the missing field is a likely cause.
    if b"data" not in entry.fields and settled.message.fields is None:
        reason = f"the field 'data' is missing, so the flow had no input: {reason}"
    failure = {
        b"error": reason.encode("utf-8", "replace"),
        b"deliveries": str(settled.message.attempts).encode(),
        b"source": stream.encode(),
        b"group": group.encode(),
        b"entry": entry.original_id or entry.id,
    }
    if settled.stack:
        failure[b"holon-stack"] = settled.stack.encode("utf-8", "replace")
    if settled.secrets:
        failure[b"holon-secrets"] = settled.secrets.encode()
    return escaped | failure


def original_fields(letter: Fields) -> Fields:
    """Return the fields of the original entry, given those of its dead letter or of a replay."""
    return {_unescape(name): value for name, value in letter.items() if name not in LETTER_FIELDS}


def _escape(name: bytes) -> bytes:
    return _ESCAPE_PREFIX + name if _RESERVED_NAME.fullmatch(name) else name


def _unescape(name: bytes) -> bytes:
    return name.removeprefix(_ESCAPE_PREFIX) if _RESERVED_NAME.fullmatch(name) else name


class RedisDeadLetters:
    """Reads, replays and drops the dead letters that `group` has moved from `stream` to `dlq`.

    A dead letter has the fields of the original entry, plus `error`, `deliveries`, `source`,
    `group` and `entry`, and where they apply `holon-stack` and `holon-secrets`. If the entry
    already has a field with one of these names, or a field named `letter`, that field gets the
    prefix `holon-original-`. A replay restores its name.

    A replay goes to the group's retry stream, `{STREAM}.GROUP.retry`. If the stream's name contains
    `{`, the retry stream is `STREAM.GROUP.retry`. In a cluster, if that name would fall into
    another hash slot (as for `orders{}`), it is `{NUMBER}STREAM.GROUP.retry`.

    The Redis user needs `XRANGE`, `XADD` and `XDEL` on the retry stream and on `dlq`, and `XINFO`
    and `XPENDING` to delete processed replays.
    """

    def __init__(self, *, url: str, stream: str, group: str, dlq: str) -> None:
        self._client = connect(url, "RedisDeadLetters")
        self._stream = stream
        self._group = group
        self._dlq = dlq
        self._retry_stream = retry_stream(stream, group, url)

    async def read(self, limit: int | None = None) -> Sequence[DeadLetter]:
        """Return the dead letters, oldest first."""
        replayed = {fields.get(b"letter") async for _, fields in self._entries(self._retry_stream)}
        letters: list[DeadLetter] = []
        async for letter_id, fields in self._entries(self._dlq):
            if limit is not None and len(letters) >= limit:
                break
            origin = (fields.get(b"source"), fields.get(b"group"))
            if origin == (self._stream.encode(), self._group.encode()):
                is_replayed = self._reference_to(letter_id) in replayed
                letters.append(self._dead_letter(letter_id, fields, is_replayed=is_replayed))
        return letters

    async def _entries(self, stream: str, last: str = "+") -> AsyncIterator[tuple[bytes, Fields]]:
        """Yield the id and the fields of each entry of `stream`, up to the XRANGE bound `last`."""
        first = "-"
        while page := await self._page(stream, first, last):
            for entry_id, fields in page:
                yield entry_id, fields
            newest_id, _ = page[-1]
            first = _exclusive_bound(newest_id)

    async def _page(self, stream: str, first: str, last: str) -> Any:
        return await self._client.xrange(stream, first, last, count=PAGE)

    def _reference_to(self, letter_id: bytes) -> bytes:
        """Return `DLQ/ID`, the value of the field `letter` in a replay of this dead letter."""
        return self._dlq.encode() + b"/" + letter_id

    def _dead_letter(
        self, letter_id: bytes, fields: dict[bytes, bytes], *, is_replayed: bool
    ) -> DeadLetter:
        headers = original_fields(fields)
        content = headers.pop(b"data", b"")
        secrets = _text(fields.get(b"holon-secrets", b""))
        if secrets == SECRET_FIELDS:
            headers = dict.fromkeys(headers, MASK.encode())
        # Redis makes an id of the time in milliseconds and a sequence number.
        milliseconds, _, _ = letter_id.partition(b"-")
        return DeadLetter(
            id=letter_id.decode(),
            time=int(milliseconds) / 1000,
            source=self._stream,
            place=fields.get(b"entry", b"").decode(),
            group=self._group,
            error=_text(fields.get(b"error", b"")),
            attempts=int(fields.get(b"deliveries", b"0")),
            content=content,
            headers={_text(name): _text(value) for name, value in headers.items()},
            replayed=is_replayed,
            stack=_text(fields.get(b"holon-stack", b"")),
            secrets=secrets,
        )

    async def replay(self, letters: Sequence[DeadLetter]) -> None:
        """Redeliver dead letters to the group that failed on them, and to no other group.

        They stay in `dlq` until you drop them. If one was already dropped, this raises
        `LetterNotFound`, and only those before it are replayed.
        """
        for letter in letters:
            page = await self._page(self._dlq, letter.id, letter.id)
            if not page:
                raise LetterNotFound(f"the dead letter {letter.id!r} has already been dropped")
            [(letter_id, fields)] = page
            replay: dict[Any, Any] = {
                name: value for name, value in fields.items() if name not in LETTER_FIELDS
            }
            replay[b"letter"] = self._reference_to(letter_id)
            if b"entry" in fields:  # The id of the original entry is also its time.
                replay[b"entry"] = fields[b"entry"]
            await self._client.xadd(self._retry_stream, replay)

    async def drop(self, letters: Sequence[DeadLetter]) -> None:
        """Delete dead letters, and those of their replays that the group has processed."""
        if letters:
            await self._client.xdel(self._dlq, *(letter.id for letter in letters))
        try:
            await self._drop_replays()
        except Exception as error:  # noqa: BLE001 - the drop has succeeded, and this is only cleanup
            _logger.warning(
                "processed replays stay in the stream %s: %r", self._retry_stream, error
            )

    async def _drop_replays(self) -> None:
        """Delete the processed replays whose dead letters have been dropped.

        If they stayed, they would run again whenever the group was lost and created anew. A replay
        whose dead letter still exists has to stay, because `read` looks for it.
        """
        last_processed = await self._last_processed_replay()
        if last_processed is None:
            return
        references = {
            replay_id: fields.get(b"letter", b"")
            async for replay_id, fields in self._entries(self._retry_stream, last_processed)
        }
        existing = {
            self._reference_to(letter_id) async for letter_id, _ in self._entries(self._dlq)
        }
        # The retry stream may also hold replays from another dead-letter stream.
        dlq_prefix = self._reference_to(b"")
        obsolete_ids = [
            replay_id
            for replay_id, reference in references.items()
            if reference.startswith(dlq_prefix) and reference not in existing
        ]
        if obsolete_ids:
            await self._client.xdel(self._retry_stream, *obsolete_ids)

    async def _last_processed_replay(self) -> str | None:
        """Return the XRANGE bound up to which the group has acknowledged every replay.

        Return None if the retry stream is empty or missing, or does not have the group.
        """
        # XINFO fails on a stream that does not exist, whereas XRANGE returns nothing.
        if not await self._page(self._retry_stream, "-", "+"):
            return None
        name = self._group.encode()
        groups = await self._client.xinfo_groups(self._retry_stream)
        group = next((group for group in groups if group["name"] == name), None)
        if group is None:
            return None
        pending = await self._client.xpending(self._retry_stream, self._group)
        if pending["min"] is not None:
            return _exclusive_bound(pending["min"])
        last_delivered_id: bytes = group["last-delivered-id"]
        return last_delivered_id.decode()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await disconnect(self._client)


def _exclusive_bound(entry_id: bytes) -> str:
    """Return an XRANGE bound that leaves out `entry_id` itself."""
    return "(" + entry_id.decode()


def _text(value: bytes) -> str:
    return value.decode("utf-8", "replace")
