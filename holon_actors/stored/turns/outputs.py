"""The deferred replies and the errors of a stored actor, which wait for the store as replies do.

An *output* that waits has to be a copy. The next handler runs before it leaves, and may change the
parts of the state that it refers to.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from holon_transports import CodecError

from holon_actors.actors.errors import ActorStopped, MailboxFull, NodeUnreachable
from holon_actors.actors.kernel.asks.reject import reject
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.mailbox import Envelope
from holon_actors.actors.kernel.reply import DeferredReply
from holon_actors.actors.keyed.stored_messages import RAISED_BY_HANDLER
from holon_actors.errors import RowRefused
from holon_actors.persistence.codec import dump_error
from holon_actors.persistence.errors import StateUnreadable
from holon_actors.stored.core.transactions import Transactions
from holon_actors.stored.core.writes import Release
from holon_actors.util.values.item_copies import snapshot

# A caller may repeat its ask after such an error, unless that is the handler's own.
_LIKE_REFUSALS = (ActorStopped, NodeUnreachable, MailboxFull, CodecError, StateUnreadable)


class HeldReply(DeferredReply):
    """The deferred reply of a stored actor, which leaves when `hold` lets it.

    `note_value` is called with the value before that.
    """

    __slots__ = ("_hold", "_note_value")

    def __init__(
        self,
        cell: Cell,
        envelope: Envelope,
        hold: Callable[[Release], None],
        note_value: Callable[[Any], None],
    ) -> None:
        super().__init__(cell, envelope)
        self._note_value = note_value
        self._hold = hold

    def _answer(self, value: Any, error: BaseException | None) -> None:
        self._answered(None)  # From now on, the end of the actor must not fail the ask.
        if error is not None:
            copy_contents(error)
        self._note_value(value)
        self._hold(partial(self._release, snapshot(value), error))

    def _release(
        self, value: Any, error: BaseException | None, refusal: BaseException | None
    ) -> None:
        super()._answer(value, refusal or error)


@dataclass(slots=True, eq=False, repr=False)
class HeldError:
    """Stands for the future of an ask whose handler has raised, and passes the error on later."""

    _reply: Any
    _transactions: Transactions
    has_id: bool
    is_encoded: bool  # See `EncodedAsk`.
    _has_error: bool = False

    def done(self) -> bool:
        """See `asyncio.Future.done`."""
        return self._has_error

    def set_exception(self, error: BaseException) -> None:
        """See `asyncio.Future.set_exception`."""
        self._has_error = True
        transactions = self._transactions
        hold = transactions.hold_strict_error if self.has_id else transactions.hold_error
        hold(error, partial(self._release, error))

    def _release(self, error: BaseException, refusal: BaseException | None) -> None:
        if self.is_encoded and refusal is None and not self._reply.done():
            self._reply.set_result([dump_error(error)])
            return
        if self.has_id and refusal is None and isinstance(error, _LIKE_REFUSALS):
            setattr(error, RAISED_BY_HANDLER, True)
        reject(self._reply, refusal or error)


def is_refusal(error: BaseException | None) -> bool:
    """Return whether the error of an output says that a SQL table has refused its write."""
    return error is not None and isinstance(error.__cause__, RowRefused)


def copy_contents(error: BaseException) -> None:
    """Give an error copies of its arguments and attributes, which may be parts of the state."""
    with suppress(Exception):  # The error's class may raise anything.
        args, attributes = snapshot((error.args, vars(error)))
        vars(error).update(attributes)
        object.__setattr__(error, "args", args)


def settle(future: asyncio.Future[None], error: BaseException | None) -> None:
    """End a wait for the store, unless it has been cancelled."""
    if error is not None:
        reject(future, error)
    elif not future.done():
        future.set_result(None)
