"""A Redis stream as the source of a consumer: one consumer of a group."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from holon_actors.errors import ConfigError
from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.integrations.consuming.message import Message, Settled
from holon_actors.integrations.consuming.session import Session
from holon_actors.integrations.redis.connection import disconnect, error_kinds
from holon_actors.integrations.redis.letters import letter_fields, original_fields
from holon_actors.integrations.redis.stream import Entry, GroupReader, retry_stream

if TYPE_CHECKING:
    from redis.asyncio import Redis

__all__ = ["RedisSource"]

WAIT_MS = 1_000  # for new entries: less than a connection waits for an answer
LAG_S = 5.0
IDLE_MIN_S = 0.05  # with less, renewals would keep the consumer and the server busy

_logger = logging.getLogger("holon_actors")


class RedisSource:
    """Reads a stream, and the letters that were given back to the group.

    Entries that this consumer has are renewed, so that no other one takes them over.
    """

    def __init__(
        self,
        connect: Callable[[], Redis],
        stream: str,
        group: str,
        consumer: str,
        *,
        is_named: bool,
        output: str | None,
        letters: str | None,
        min_idle_s: float,
        slots: int,
    ) -> None:
        self.name = f"stream {stream}"
        self.away = error_kinds()
        self.lag: int | None = None
        self.last_answer: float | None = None
        self._connect = connect
        self._client = client = connect()
        self._stream = stream
        self._reader = GroupReader(client, (stream, retry_stream(stream, group)), group, consumer)
        self._is_named = is_named  # by the user: the next consumer has the same name
        self._output = output
        self._letters = letters
        self._min_idle_s = max(min_idle_s, IDLE_MIN_S)
        self._held_max = 2 * slots
        self._held: dict[Message, Entry] = {}
        self._keeping: asyncio.Task[None] | None = None
        self._claim_at = 0.0
        self._lag_at = 0.0
        self._own: list[Entry] = []

    async def open(self, session: Session) -> None:
        """Make the group. Raises `ConfigError` if Redis rejected the login, or the name is that of
        something else.
        """
        from redis import exceptions  # noqa: PLC0415  # an extra, which is there

        try:
            await self._reader.create_groups()
        except (exceptions.AuthenticationError, exceptions.NoPermissionError) as error:
            raise ConfigError(f"{self.name}: Redis rejected the login: {error}") from error
        except self.away:
            raise
        except exceptions.ResponseError as error:
            if str(error).startswith("CLUSTERDOWN"):  # a plain client of redis-py 5 has no class
                raise ConnectionError(str(error)) from error
            raise ConfigError(f"{self.name}: {error}") from error
        self._own = await self._reader.read_own()
        self._note_answer()
        if self._keeping is None:
            self._keeping = asyncio.get_running_loop().create_task(self._keep())

    async def read(self, session: Session) -> Sequence[Message]:
        """See `Source`. Takes new entries and those of dead consumers in turns: neither starves."""
        from redis.exceptions import ResponseError  # noqa: PLC0415  # an extra, which is there

        room = self._held_max - len(self._held) if session.has_room else 0
        try:
            if room <= 0:
                await session.wait_for_change(WAIT_MS / 1000)
                await self._measure_lag()  # also shows whether the server answers
                return []
            found = self._own[:room] or await self._read(room)
        except ResponseError as error:
            if "NOGROUP" not in str(error) and "no such key" not in str(error):
                raise
            await self._reader.create_groups()  # it has gone with the data
            return []
        del self._own[: len(found)]
        messages = []
        for entry in found:
            if entry.stream != self._stream:  # a letter that was given back
                entry = replace(entry, fields=original_fields(entry.fields))
            message = _message_of(entry)
            self._held[message] = entry
            messages.append(message)
        return messages

    async def probe(self) -> None:
        """See `Source`. In a cluster, the key leads to the server that has the stream."""
        client = self._connect()
        try:
            await client.exists(self._stream)
        finally:
            await disconnect(client)

    def _note_answer(self) -> None:
        self.last_answer = asyncio.get_running_loop().time()

    async def _measure_lag(self) -> None:
        now = asyncio.get_running_loop().time()
        if now >= self._lag_at:
            self.lag = await self._reader.lag()
            self._lag_at = now + LAG_S
            self._note_answer()

    async def _read(self, room: int) -> list[Entry]:
        await self._measure_lag()
        now = asyncio.get_running_loop().time()
        if now >= self._claim_at:
            found = await self._reader.claim(room, int(1000 * self._min_idle_s))
            self._note_answer()
            if len(found) < room:
                self._claim_at = now + self._min_idle_s / 2
            # After an outage, what this consumer works on may seem to be forgotten.
            held = {(each.stream, each.id) for each in self._held.values()}
            if found := [each for each in found if (each.stream, each.id) not in held]:
                return found
        wait_s = min(WAIT_MS / 1000, max(0.001, self._claim_at - now))
        found = await self._reader.read_new(room, max(1, int(1000 * wait_s)))
        self._note_answer()
        return found

    async def _keep(self) -> None:
        while True:
            await asyncio.sleep(self._min_idle_s / 3)
            try:
                await self._reader.keep([*self._held.values(), *self._own])
            except Exception as error:  # noqa: BLE001  # the entries may be taken over, at worst
                _logger.warning("%s: entries were not renewed: %r", self.name, error)

    async def begin_again(self, message: Message) -> bool:
        """See `Source`. Redis counts the attempts."""
        is_ours = await self._reader.deliver_again(self._held[message])
        if not is_ours:
            del self._held[message]
        return is_ours

    def letter_refusal(self, message: Message) -> str | None:
        """See `Source`. Redis limits each field, and not the entry."""
        return None

    async def settle(self, done: Sequence[Settled]) -> None:
        """See `Source`. Letters come last: if they are refused, no result is written again."""
        letters = [each for each in done if each.reason is not None]
        await self._settle([each for each in done if each.reason is None] if letters else done)
        if letters:
            await self._settle(letters)

    async def _settle(self, done: Sequence[Settled]) -> None:
        due = [each for each in done if not each.written]
        if any(map(self._target_of, due)):
            async with self._client.pipeline(transaction=False) as commands:
                for settled in due:
                    target = self._target_of(settled)
                    if target is not None:
                        commands.xadd(target, self._fields_of(settled))
                await commands.execute()
        for settled in due:
            settled.written = True
        await self._reader.acknowledge([each.message.origin for each in done])
        for settled in done:
            self._held.pop(settled.message, None)

    def _target_of(self, settled: Settled) -> str | None:
        return self._output if settled.reason is None else self._letters

    def _fields_of(self, settled: Settled) -> dict[Any, Any]:
        if settled.reason is not None:
            return letter_fields(settled, self._stream, self._reader.group)
        message = settled.message
        fields = message.origin.fields
        kept = {name: value for name, value in fields.items() if message.passes_on(_text(name))}
        if message.traceparent is not None:
            kept[b"traceparent"] = message.traceparent
        return {**kept, b"data": settled.result or b""}

    async def flush(self) -> None:
        """See `Source`. What is done is acknowledged already."""
        await end_tasks(self._keeping)
        await self._reader.give_back({e.id for m, e in self._held.items() if m.has_begun})

    async def close(self) -> None:
        """Leave the group."""
        await end_tasks(self._keeping)
        try:
            async with asyncio.timeout(1.0):
                if not self._is_named:
                    await self._reader.leave()
        except Exception as error:  # noqa: BLE001  # the name of a consumer stays behind, at worst
            _logger.info("%s: the consumer could not leave its group: %r", self.name, error)
        await disconnect(self._client)


def _text(name: bytes) -> str:
    return name.decode("utf-8", "replace").lower()


def _message_of(entry: Entry) -> Message:
    headers = {
        _text(name): value.decode("utf-8", "replace")
        for name, value in entry.fields.items()
        if name != b"data"
    }
    return Message(
        source=entry.stream,
        place=f"entry {entry.id.decode()}",
        content=entry.fields.get(b"data"),
        origin=entry,
        headers=headers,
        attempts=entry.deliveries,
        timestamp_ms=int(entry.id.partition(b"-")[0]),
    )
