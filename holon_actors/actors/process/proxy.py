"""The proxy of a process actor: the actor instance in the system that spawned the actor.

The hooks of the proxy start and end the process, and its handler waits until the process has
handled a message. So mailbox, order, supervision and restarts are those of the kernel. When the
process has died, the proxy is removed as the cell's instance, as nothing is left to resume.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from holon_transports import CodecError

from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.events import ActorEvent
from holon_actors.actors.kernel.reasons import CODEC, KILLED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.signals import Signal, Terminated
from holon_actors.actors.process import _protocol
from holon_actors.actors.process.actor_process import ActorProcess
from holon_actors.actors.process.event_codec import packed_event
from holon_actors.actors.process.rpc import text_or_none

if TYPE_CHECKING:
    from holon_actors.actors.kernel.reply import DeferredReply
    from holon_actors.actors.process.cell import ProcessCell

__all__ = ["ProcessProxy"]


_OF_KERNEL = (Signal, ActorEvent)  # not messages of the codec


class _PendingAsk:
    """An ask that the process will reply to, as an entry in the table of requests."""

    __slots__ = ("_reply",)

    def __init__(self, reply: DeferredReply) -> None:
        self._reply = reply

    def done(self) -> bool:
        return self._reply._used or self._reply._envelope[2].done()

    def withdraw(self) -> None:
        """Leave the ask to the handler that gets its message next."""
        self._reply._withdraw()

    def set_result(self, value: Any) -> None:
        self._reply.send(value)

    def set_exception(self, error: BaseException) -> None:
        self._reply.fail(error)


class ProcessProxy(Actor):
    """The instance of a process actor in its system. Passes each message to the process."""

    _cell: ProcessCell

    async def started(self) -> None:
        await self._begin(None)

    async def restarted(self, error: BaseException) -> None:
        await self._begin(error)

    async def _begin(self, error: BaseException | None) -> None:
        child = ActorProcess(self._cell)
        self._cell.child = child
        try:
            await child.start(error)
        except Exception:
            if child.ended:
                self._cell.lose_instance()
            raise

    async def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        cell, child = self._cell, self._child
        envelope = self._current("receive")
        child.send_log_levels()
        number = child.rpc.number()
        if isinstance(message, _OF_KERNEL) and envelope[2] is None:
            if isinstance(message, Terminated):
                ref = str(message.ref.address)
                child.rpc.send_item((_protocol.NOTICE, number, ref, message.reason))
            else:
                header = (_protocol.HANDLE_PACKED, number, text_or_none(sender))
                child.rpc.send_item(header, packed_event(message))
        elif not self._send_message(child, number, message, sender):
            return
        if await child.handled(number):
            return
        # The process has not handled the message, as the actor has failed or is stopping.
        if isinstance(message, Terminated):
            cell.note_watch(message.ref)
            cell._signal_now(message, sender)
        else:
            child.withdraw_ask(number)
            cell.put_back(envelope)

    def _send_message(
        self, child: ActorProcess, number: int, message: Any, sender: ActorRef[Any] | None
    ) -> bool:
        cell = self._cell
        answer = self._current("receive")[2]
        reply = None if answer is None else self.defer_reply()
        rpc = child.rpc
        try:
            header = (_protocol.HANDLE, number, text_or_none(sender), reply is not None)
            rpc.send_item(header, message)
        except CodecError as error:
            if reply is None:
                cell.system.dead_letter(message, sender, cell, CODEC)
            else:
                reply.fail(error)
            return False
        if answer is not None and reply is not None:
            rpc.requests[number] = _PendingAsk(reply)
            answer.add_done_callback(lambda _: rpc.requests.pop(number, None))
        return True

    async def restarting(self, error: BaseException, message: Any) -> None:
        await self._child.retire(error)

    async def stopped(self) -> None:
        child = self._cell.child
        if child is not None:
            await child.finish(killed=self._cell.stop_reason == KILLED)

    @property
    def _child(self) -> ActorProcess:
        child = self._cell.child
        assert child is not None
        return child
