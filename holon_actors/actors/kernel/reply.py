"""Lets an actor reply to an ask after its handler has returned.

Normally the handler's result is the reply. `Actor.defer_reply` takes the reply over in a
`DeferredReply`, so the actor can handle other messages meanwhile. The actor's *cell*, the kernel's
object for it, keeps each open handle, in order to fail its ask if the actor stops or restarts
first. An *envelope* is the mailbox entry `(message, sender, reply)`, where `reply` is the future of
an ask, or None.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import AlreadyReplied
from holon_actors.actors.kernel.asks.reject import reject
from holon_actors.util.values.item_copies import snapshot

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.mailbox import Envelope


class RemoteAsker:
    """Base of what stands in for the future of an ask whose caller is in another process."""

    __slots__ = ()


class DeferredReply:
    """A handle to reply to one message, once, from `Actor.defer_reply`.

    It may be used from another actor, task or thread of the same process. If its actor terminates
    or restarts first, the ask fails with `ActorStopped`, and a later reply is dropped. If the
    message came by `tell`, `send` sends the value to the sender, and `fail` does nothing.
    """

    __slots__ = ("_cell", "_envelope", "_used")

    def __init__(self, cell: Cell, envelope: Envelope) -> None:
        self._cell = cell
        self._envelope = envelope  # The message, its sender, and the future of an ask or None.
        self._used = False
        reply = envelope[2]
        if reply is not None:
            cell.side_work.deferred[self] = None
            # The ask may time out. Without this callback, an unused handle would be kept forever.
            cell.dispatcher.call_on_loop(reply.add_done_callback, self._answered)

    def send(self, value: Any) -> None:
        """Reply with `value`. Raises `AlreadyReplied` if the handle has been used."""
        self._use()
        dispatcher = self._cell.dispatcher
        # A thread may change the value before the event loop has encoded it for another process.
        if isinstance(self._envelope[2], RemoteAsker) and not dispatcher.on_loop:
            value = snapshot(value, is_reply=True)
        dispatcher.call_on_loop(self._answer, value, None)

    def fail(self, error: BaseException) -> None:
        """Reply with an exception, which `ask` raises in the caller. Raises `AlreadyReplied` if the
        handle has been used.
        """
        self._use()
        self._cell.dispatcher.call_on_loop(self._answer, None, error)

    def _use(self) -> None:
        if self._used:
            raise AlreadyReplied(self._cell.address, type(self._envelope[0]).__name__)
        self._used = True

    def _answer(self, value: Any, error: BaseException | None) -> None:
        message, sender, reply = self._envelope
        if reply is None:
            if error is None and sender is not None:
                sender.tell(value, self._cell)
        elif reply.done():
            self._cell.system._late_reply(self._cell, message)
        elif error is not None:
            reject(reply, error)
        else:
            reply.set_result(value)

    def _abandon(self, error: BaseException) -> None:
        """Reject the ask, as the instance has stopped without a reply."""
        reply = self._envelope[2]
        reject(reply, error)

    def _withdraw(self) -> None:
        """Leave the ask to a later handler, as its message is back in the stash or the mailbox."""
        self._used = True
        self._cell.side_work.deferred.pop(self, None)

    def _answered(self, reply: object) -> None:
        self._cell.side_work.deferred.pop(self, None)
