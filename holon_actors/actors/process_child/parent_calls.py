"""Requests to the parent process that block the event loop of this process.

As a blocked loop reads nothing, `ParentCalls` reads the pipe until the reply arrives. Items that
arrive before the reply are kept, and handled after the blocking handler.
"""

from __future__ import annotations

import asyncio
import math
import pickle
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Any

from holon_transports import Buffer, CodecError

from holon_actors.actors.errors import MailboxFull
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.process import _protocol
from holon_actors.actors.process.pipe import Pipe
from holon_actors.actors.process.rpc import RpcConnection

_REPLIES = (_protocol.ANSWER, _protocol.FAILURE)


class Reply(Future[Any]):
    """The reply to a request. To wait for it may block the event loop."""

    def __init__(self, calls: ParentCalls) -> None:
        super().__init__()
        self._calls = calls

    def result(self, timeout: float | None = None) -> Any:
        self._calls.read_until(self, timeout)
        return super().result(timeout)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        self._calls.read_until(self, timeout)
        return super().exception(timeout)


class ParentCalls:
    """Makes requests to the parent process, and waits for their replies."""

    def __init__(self, rpc: RpcConnection, pipe: Pipe, resume: Callable[[], object]) -> None:
        """`resume` must call `received` without a message. It is called on the event loop."""
        self._rpc = rpc
        self._pipe = pipe
        self._resume = resume
        self._kept: deque[tuple[list[Any], Sequence[Buffer]]] = deque()

    def received(self, frames: list[Buffer]) -> None:
        """Process a message of the pipe, if any, after what has arrived while a handler waited for
        a reply. See `RpcConnection`.
        """
        while self._kept:
            item, buffers = self._kept.popleft()
            self._rpc.handlers[item[0]](item, buffers)
        if frames:
            self._rpc.received(frames)

    def ask(
        self, ref: ActorRef[Any], message: Any, sender: ActorRef[Any] | None, limit_s: float
    ) -> Reply:
        """Ask an actor that is not in this process. The reply has what `ActorRef.ask` returns or
        raises.
        """
        limit = None if limit_s == math.inf else limit_s
        try:
            number = self._rpc.request(_protocol.ASK, ref, sender, message, limit)
        except (CodecError, MailboxFull) as error:
            failed = Reply(self)
            failed.set_exception(error)
            return failed
        return self._reply_to(number)

    def call(self, name: str, arguments: bytes) -> bytes:
        """Have the parent process make a call of its system. See `process.system_calls`."""
        return bytes(self._reply_to(self._send_call(name, arguments)).result())

    async def call_async(self, name: str, arguments: bytes) -> bytes:
        """Like `call`, without blocking the event loop."""
        reply: asyncio.Future[Any] = self._rpc.system.loop.create_future()
        number = self._send_call(name, arguments)
        self._rpc.requests[number] = reply
        try:
            return bytes(await reply)
        finally:
            self._rpc.requests.pop(number, None)

    def subscribe(self, types: tuple[type, ...]) -> None:
        """Have the events of these classes, and no others, sent to this process."""
        self._rpc.send_item((_protocol.SUBSCRIBE,), pickle.dumps(types))

    def _send_call(self, name: str, arguments: bytes) -> int:
        number = self._rpc.number()
        self._rpc.send_item((_protocol.CALL, number, name), arguments)
        return number

    def _reply_to(self, number: int) -> Reply:
        reply = Reply(self)
        self._rpc.requests[number] = reply
        return reply

    def read_until(self, reply: Reply, timeout_s: float | None) -> None:
        """Read the pipe until a reply has arrived, or the time is over, if this is the event loop's
        thread. Other threads can wait for the event loop.
        """
        system = self._rpc.system
        end = math.inf if timeout_s is None else system.clock() + timeout_s
        while system._dispatcher.on_loop and not reply.done():
            frames = self._pipe.next_message(end - system.clock())
            if frames is None:
                return
            for item in self._rpc.items(frames):
                if self._is_awaited(item):
                    self._rpc.handlers[item[0]](item, frames[1:])
                else:
                    self._keep(item, frames[1:])

    def _is_awaited(self, item: list[Any]) -> bool:
        return item[0] in _REPLIES and isinstance(self._rpc.requests.get(item[1]), Reply)

    def _keep(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        if not self._kept:
            self._rpc.system.loop.call_soon(self._resume)
        self._kept.append((item, buffers))
