"""Messages that were sent ahead, and have to wait because their mailbox is full after all."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NoReturn, TypeAlias

from holon_actors.actors.errors import MailboxFull
from holon_actors.actors.kernel.reasons import MAILBOX_FULL
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.remote.local import PathRef

if TYPE_CHECKING:
    from holon_actors.actors.kernel._cell import Cell

__all__ = ["Outcome", "PendingSends", "send_to"]

# Stands for a message in steps that send none.
_NOTHING = object()

# Called when the mailbox has accepted a message, with None, or with the error.
Outcome: TypeAlias = Callable[[Exception | None], object]


class PendingSends(PathRef):
    """The waiting messages of one peer to one actor, in order.

    Stands for the actor in the peer's table of targets until the last message is in the mailbox, so
    that no later message overtakes. Meanwhile the mailbox counts as full for `tell` and `ask`.
    """

    __slots__ = ("_cell", "_waiting", "replaced")

    def __init__(self, cell: Cell) -> None:
        super().__init__(cell.system, cell.address)
        self._cell = cell
        self._waiting: deque[tuple[Any, ActorRef[Any] | None, Outcome]] = deque()
        self.replaced: dict[int, ActorRef[Any]] = {}  # the references that this one stands for

    def __len__(self) -> int:
        return len(self._waiting)

    def now(self) -> Cell:
        return self._cell

    def add(self, message: Any, sender: ActorRef[Any] | None, done: Outcome) -> None:
        """Add a message behind those that wait."""
        self._waiting.append((message, sender, done))

    def add_step(self, step: Callable[[], object]) -> None:
        """Have `step` called when all messages that wait now are in the mailbox, or have failed."""
        self._waiting.append((_NOTHING, None, lambda _: step()))

    async def deliver(self) -> None:
        """Put the messages into the mailbox as it gets room."""
        while self._waiting:
            message, sender, done = self._waiting[0]
            if message is _NOTHING:
                done(None)
            else:
                await send_to(self._cell, message, sender, done)
            self._waiting.popleft()

    def tell(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        self.system.dead_letter(message, sender, self._cell, MAILBOX_FULL)

    async def ask(
        self, message: Any, timeout: float | None = None, *, sender: ActorRef[Any] | None = None
    ) -> NoReturn:
        raise MailboxFull(self.address, self._cell.capacity or 0)

    def stop(self, *, drain: bool = False) -> None:
        if drain:
            self.add_step(lambda: self._cell.stop(drain=True))
        else:
            self._cell.stop()


async def send_to(
    ref: ActorRef[Any], message: Any, sender: ActorRef[Any] | None, done: Outcome
) -> None:
    """Send a message, and report the outcome."""
    try:
        await ref.send(message, sender)
    except Exception as error:  # noqa: BLE001  # sent to the peer
        done(error)
    else:
        done(None)
