"""The queue of finished messages whose results or dead letters wait to be written.

A consumer's `Session` puts each finished message into its `Outbox`. The `Source`, which is the
connection to the broker, then *settles* it: it writes the outcome, and acknowledges the message.

The outbox is *full* while a `WriteWindow` of bytes waits for the next write. The session starts no
flow meanwhile. The write in flight does not count, or flows and writes would take turns.
"""

import asyncio
from collections.abc import Callable, Iterator

from holon_actors.integrations.consuming.outages import log_failure, retry_delay_s
from holon_actors.integrations.consuming.source import Message, Settled, Source
from holon_actors.integrations.consuming.write_window import WriteWindow
from holon_actors.util.random_source import UniformSource

LINGER_S = 0.005  # Results wait at most this long for others, to be written with them.
WINDOW_MAX = 4 * 2**20  # bytes


class Outbox:
    """Holds finished messages until the source has settled them.

    Messages that finish during one write go together in the next. A failed write is repeated
    without limit, because the flows have already run. The callback `settled` is called after each
    write, and when the outbox ends. `has_room` is called when the outbox is no longer full.
    """

    def __init__(
        self,
        source: Source,
        counts: dict[str, int],
        rng: UniformSource,
        *,
        clock: Callable[[], float],
        settled: Callable[[], None],
        has_room: Callable[[], None],
    ) -> None:
        self._source = source
        self._counts = counts
        self._rng = rng
        self._clock = clock
        self._settled = settled
        self._has_room = has_room
        self._window = WriteWindow(WINDOW_MAX)
        self._done_bytes = 0  # what is to be written for `_done`
        self._last_size = 0  # the bytes to write for the message that has finished last
        self.is_full = False
        self._done: list[Settled] = []  # finished messages that wait for the next write
        self._writing: list[Settled] = []  # the messages of the write that is in flight
        self._has_done = asyncio.Event()  # set while `_done` has messages
        self._may_write = asyncio.Event()  # cleared while `linger` delays the next write
        self._may_write.set()
        self._linger: asyncio.TimerHandle | None = None  # the timer that ends that delay
        self.has_ended = False  # True once `run` has ended
        self.problem: str | None = None  # why the last write has failed

    def put(self, settled: Settled) -> None:
        """Add a message."""
        self._done.append(settled)
        self._last_size = size = settled.size
        self._done_bytes += size
        self.is_full = self._done_bytes >= self._window.size
        self._has_done.set()

    def would_fill(self, message_count: int) -> bool:
        """Return whether so many results would fill an empty outbox, if each is like the last."""
        return message_count * self._last_size >= self._window.size

    def linger(self) -> None:
        """Delay the next write until `end_linger`, by `LINGER_S` at most."""
        if self._linger is None and self._done:
            self._may_write.clear()
            self._linger = asyncio.get_running_loop().call_later(LINGER_S, self.end_linger)

    def end_linger(self) -> None:
        """Let the next write start."""
        if self._linger is not None:
            self._linger.cancel()
            self._linger = None
            self._may_write.set()

    def count(self, settled: Settled) -> None:
        """Count a message as processed or as a dead letter."""
        outcome = "done" if settled.reason is None else "dead"
        self._counts[outcome] += 1

    def __len__(self) -> int:
        return len(self._done) + len(self._writing)

    def __iter__(self) -> Iterator[Message]:
        return (settled.message for settled in (*self._writing, *self._done))

    async def run(self) -> None:
        """Settle what is done, until this is cancelled."""
        try:
            while True:
                await self._has_done.wait()
                await self._may_write.wait()
                await self._write_next()
                self._settled()
        finally:
            self.end_linger()
            self.has_ended = True
            self._settled()

    async def _write_next(self) -> None:
        """Settle the messages that wait, and adapt the window to the time that this takes."""
        self._has_done.clear()
        self._writing = self._done
        writing_bytes = self._done_bytes
        self._done = []
        self._done_bytes = 0
        if self.is_full:
            self.is_full = False
            asyncio.get_running_loop().call_soon(self._has_room)
        started_at = self._clock()
        await self._settle(self._writing)
        written = [settled for settled in self._writing if not settled.is_deferred]
        for settled in written:
            self.count(settled)
        # A write that the source has put off shows nothing about the link.
        if len(written) == len(self._writing):
            self._window.note_write(writing_bytes, self._clock() - started_at)
        self._writing = []

    async def _settle(self, done: list[Settled]) -> None:
        """Have the source settle messages, and retry until that succeeds."""
        while True:
            try:
                await self._source.settle(done)
            except Exception as error:  # noqa: BLE001
                # A failed write is no fault of the messages.
                self.problem = log_failure(self._source, error)
            else:
                self.problem = None
                return
            await asyncio.sleep(retry_delay_s(self._rng))
