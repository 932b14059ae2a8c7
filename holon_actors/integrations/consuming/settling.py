"""Settles messages that are done, in the order in which they ended."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator

from holon_actors.integrations.consuming.message import Message, Settled
from holon_actors.integrations.consuming.source import BrokerRefused, Source
from holon_actors.util.random_source import UniformSource

__all__ = ["Outbox", "away_s", "log_failure"]

AWAY_S = 1.0  # before a broker that is away is asked again

_logger = logging.getLogger("holon_actors")


def log_failure(source: Source, error: Exception) -> str:
    """Log why a request to the broker has failed, and return that reason."""
    if isinstance(error, BrokerRefused):
        reason = str(error)
    elif isinstance(error, source.away):
        reason = f"the broker is unreachable: {str(error) or type(error).__name__}"
    else:  # the `repr` of redis-py has no text
        reason = f"results were not written: {type(error).__name__}: {error}"
    _logger.warning("%s: %s", source.name, reason)
    return reason


def away_s(rng: UniformSource) -> float:
    """Return how long to wait for a broker that is away."""
    return AWAY_S * (0.5 + rng.random() / 2)


class Outbox:
    """Messages that are done, until the source has settled them: many at once if it is slow.

    `settled` is called whenever some have been, and when no more will be. Whatever the broker
    responds, no message is dropped: its flow has finished.
    """

    def __init__(
        self,
        source: Source,
        counts: dict[str, int],
        rng: UniformSource,
        settled: Callable[[], None],
    ) -> None:
        self._source = source
        self._counts = counts
        self._rng = rng
        self._settled = settled
        self._done: list[Settled] = []
        self._writing: list[Settled] = []
        self._has_done = asyncio.Event()
        self.has_ended = False  # nothing is settled any more
        self.problem: str | None = None  # why the last write has failed

    def put(self, settled: Settled) -> None:
        """Add a message."""
        self._done.append(settled)
        self._has_done.set()

    def count(self, settled: Settled) -> None:
        """Count a message as processed or as a dead letter."""
        self._counts["done" if settled.reason is None else "dead"] += 1

    def __len__(self) -> int:
        return len(self._done) + len(self._writing)

    def __iter__(self) -> Iterator[Message]:
        return (each.message for each in (*self._writing, *self._done))

    async def run(self) -> None:
        """Settle what is done, until this is cancelled."""
        try:
            while True:
                await self._has_done.wait()
                self._has_done.clear()
                self._writing, self._done = self._done, []
                await self._settle(self._writing)
                for settled in self._writing:
                    if not settled.is_deferred:
                        self.count(settled)
                self._writing = []
                self._settled()
        finally:
            self.has_ended = True
            self._settled()

    async def _settle(self, done: list[Settled]) -> None:
        while True:
            try:
                await self._source.settle(done)
            except Exception as error:  # noqa: BLE001  # it is no fault of the messages
                self.problem = log_failure(self._source, error)
            else:
                self.problem = None
                return
            await asyncio.sleep(away_s(self._rng))
