"""Holds the tells of a kept turn until that is stored, so that a second run does not double them.

Only tells to keys and to the actor itself are held. One to a plain actor leaves at once, because a
`stop` or an ask of the same turn would overtake it.
"""

from __future__ import annotations

import logging
from contextvars import Context, copy_context
from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.cells.behaviours import Handler
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.running import running_cell
from holon_actors.actors.keyed.router import tell_holder
from holon_actors.stored.core.kept import Kept, KeptMessages
from holon_actors.util.values.item_copies import snapshot

if TYPE_CHECKING:
    from holon_actors.stored.turns.instance import Instance

_logger = logging.getLogger("holon_actors.durable")


class TellHolder:
    """Takes the tells of one actor object while the handler of a kept turn runs."""

    __slots__ = ("_instance", "_kept", "_kept_messages")

    def __init__(self, instance: Instance, kept_messages: KeptMessages) -> None:
        self._instance = instance
        self._kept_messages = kept_messages
        self._kept: Kept | None = None  # This is set only during `call`.

    def call(self, kept: Kept, handler: Handler, message: Any, sender: Any) -> Any:
        """Call the handler of a kept turn, and return its result."""
        self._kept = kept
        try:
            with tell_holder.set(self.hold):
                return handler(message, sender)
        finally:
            self._kept = None

    def hold(self, recipient: ActorRef[Any], message: Any, sender: Any) -> bool:
        """Take a tell and return True, if it comes from that handler."""
        cell = self._instance.cell
        # A task or a thread that the handler has started has its context too.
        if self._kept is None or running_cell(cell.system) is not cell:
            return False
        if recipient is not cell:
            message = snapshot(message)  # A key gets a copy, and later handlers may change this.
        tell = partial(self._tell, copy_context(), recipient, message, sender)
        self._kept_messages.hold_tell(self._kept, tell)
        return True

    def _tell(
        self,
        context: Context,
        recipient: ActorRef[Any],
        message: Any,
        sender: Any,
        _loss: BaseException | None,
    ) -> None:
        """Send a held tell, even if its write is lost, as it would have left by now."""
        instance = self._instance
        key = instance.key
        if recipient is instance.cell and instance.is_stopping:
            recipient = key.hosted.host.make_ref(key.name.key)  # The next actor gets it.
        try:
            context.run(recipient.tell, message, sender)
        except Exception as error:  # noqa: BLE001  # Its handler has ended, and cannot get it.
            _logger.error("%s cannot tell %s: %s", key.address, recipient.address, error)
