"""Settles messages that are done, in the order in which they ended."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator

from holon_actors.integrations.consuming.message import Message, Settled
from holon_actors.integrations.consuming.source import Source
from holon_actors.util.random_source import UniformSource

__all__ = ["Outbox", "away_s", "log_away"]

AWAY_S = 1.0  # before a broker that is away is asked again
WRITE_ATTEMPTS = 5

_logger = logging.getLogger("holon_actors")


def log_away(source: Source, error: Exception) -> None:
    """Log that a broker cannot be reached."""
    _logger.warning(
        "%s: the broker is unreachable: %s", source.name, str(error) or type(error).__name__
    )


def away_s(rng: UniformSource) -> float:
    """Return how long to wait for a broker that is away."""
    return AWAY_S * (0.5 + rng.random() / 2)


class Outbox:
    """Messages that are done, until the source has settled them: many at once if it is slow.

    `settled` is called whenever some have been, and when no more will be.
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

    def put(self, settled: Settled) -> None:
        """Add a message."""
        self._done.append(settled)
        self._has_done.set()

    def __len__(self) -> int:
        return len(self._done) + len(self._writing)

    def __iter__(self) -> Iterator[Message]:
        return (each.message for each in (*self._writing, *self._done))

    async def run(self) -> None:
        """Settle what is done, until this is cancelled. Raises errors of the source that stay."""
        try:
            while True:
                await self._has_done.wait()
                self._has_done.clear()
                self._writing, self._done = self._done, []
                await self._settle(self._writing)
                for settled in self._writing:
                    self._counts["done" if settled.reason is None else "dead"] += 1
                self._writing = []
                self._settled()
        finally:
            self.has_ended = True
            self._settled()

    async def _settle(self, done: list[Settled]) -> None:
        left = WRITE_ATTEMPTS
        while True:
            try:
                await self._source.settle(done)
                return
            except self._source.away as error:
                log_away(self._source, error)
            except Exception as error:
                left -= 1
                why = f"{type(error).__name__}: {error}"  # the `repr` of redis-py has no text
                _logger.warning("%s: results were not written: %s", self._source.name, why)
                if not left:
                    raise
            await asyncio.sleep(away_s(self._rng))
