"""A consumer of a broker that a test plays, which also runs on virtual time."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from holon_actors.integrations.consuming.consumer import Consumer
from holon_actors.integrations.consuming.session import Session
from holon_actors.integrations.consuming.settings import ConsumerSettings
from holon_actors.integrations.consuming.source import Message, Settled, Unacknowledged


class Unreachable(Exception):
    pass


class Broker:
    """Messages, and what consumers have said of them."""

    def __init__(self, *contents: bytes) -> None:
        self.new = [Message("s", str(n), each, None) for n, each in enumerate(contents)]
        self.settled: list[Settled] = []
        self.writes = 0
        self.sessions = 0
        self.refusal: Exception | None = None  # of the next connection
        self.hangs = False
        self.is_full = False
        self.swallows = False  # the next cancellation
        self.loss: Exception | None = None  # raised instead of the next attempt of a message


class ScriptedSource:
    name = "source"
    unreachable_errors = (Unreachable,)

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self.lag: int | None = None
        self.last_response: float | None = None
        broker.sessions += 1

    async def open(self, session: Session) -> None:
        refusal, self._broker.refusal = self._broker.refusal, None
        if refusal is not None:
            raise refusal

    async def read(self, session: Session) -> Sequence[Message]:
        while self._broker.hangs or not self._broker.new:
            try:
                await asyncio.sleep(0.001)
            except asyncio.CancelledError:
                if not self._broker.swallows:
                    raise
                self._broker.swallows = False
            if not self._broker.hangs:
                return []
        found, self._broker.new = self._broker.new, []
        return found

    async def probe(self) -> None:
        if self._broker.is_full:
            raise Unreachable("no answer")

    async def record_attempt(self, message: Message) -> bool:
        loss, self._broker.loss = self._broker.loss, None
        if loss is not None:
            raise loss
        return True

    def dead_letter_rejection(self, message: Message) -> str | None:
        return None

    async def settle(self, done: Sequence[Settled]) -> None:
        if self._broker.is_full:
            raise Unreachable("no room")
        self._broker.settled += done
        self._broker.writes += 1

    def count_unacknowledged(self) -> Unacknowledged:
        return Unacknowledged()

    async def flush(self) -> None:
        pass

    async def close(self) -> None:
        pass


class ScriptedConsumer(Consumer):
    def __init__(self, broker: Broker, function: Any, engine: Any = None, **options: Any) -> None:
        known: dict[str, Any] = {
            "owner": "ScriptedConsumer",
            "format": "json",
            "concurrency": 4,
            "max_attempts": 1,
            "timeout": 30.0,
            "priority": "normal",
            "output": "out",
            "letters": "dead",
            "halts": True,
        }
        stores = options.pop("idempotency_store", None), options.pop("store", None)
        super().__init__(ConsumerSettings.of(function, **(known | options)), engine, *stores)
        self._broker = broker

    def _make_source(self) -> ScriptedSource:
        return ScriptedSource(self._broker)
