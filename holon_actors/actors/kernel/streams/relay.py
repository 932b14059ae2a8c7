"""Passes a stream from a remote child on to a caller on a third node.

The reply to an ask travels through the child's home, and so must the items of a stream. The host
may be unable to reach the caller, which need not even listen.
"""

import math
from contextlib import suppress
from functools import partial
from typing import Any

from holon_transports import CodecError

from holon_actors.actors.errors import ActorError
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.reasons import STOPPED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.reply import DeferredReply
from holon_actors.actors.kernel.signals import Terminated
from holon_actors.actors.kernel.streams.messages import READER_PREFIX, Item


class StreamRelay(Actor):
    """Stands in for the reader of a stream, and ends in the same way as that reader."""

    _holon_name_prefix = READER_PREFIX

    def __init__(self, reader: ActorRef[Any]) -> None:
        self._reader = reader

    def started(self) -> None:
        self.watch(self._reader)

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        if isinstance(message, Item):
            with suppress(CodecError):  # The reader notices that an item is missing.
                self._reader._tell_now(message)
        elif not isinstance(message, Terminated):
            self.system._start_now(self._forward_ask(message, self.defer_reply()))
        elif message.reason == STOPPED:
            self.stop()
        else:
            self.ref.kill()

    async def _forward_ask(self, message: object, reply: DeferredReply) -> None:
        try:
            answer = partial(reply.send, await self._reader.ask(message, math.inf))
        except (ActorError, CodecError) as error:
            answer = partial(reply.fail, error)
        if self.ref.is_alive:  # Otherwise the relay's stop has failed the ask already.
            answer()
