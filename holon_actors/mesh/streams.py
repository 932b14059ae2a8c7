"""Reads the items of a flow that is a generator on another node.

The node sends no more items than there is room for here. Once an item has been read, the call is
not tried again elsewhere: the reader would get the first items twice.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import Any

from holon_transports import CodecError

from holon_actors.actors import Actor, ActorRef
from holon_actors.mesh.attempts import End
from holon_actors.mesh.balancing import Outcome, Pick
from holon_actors.mesh.caller import Caller, Calling, result_of
from holon_actors.mesh.errors import CallTimeout, NoHealthyEndpoint
from holon_actors.mesh.messages import Answered, Item, LastItem, ReadOn
from holon_actors.serving import Code

__all__ = ["stream"]

_AHEAD = 64  # items that a node may send before they are read


class _Inbox:
    """The items that have come, and were not read yet."""

    def __init__(self) -> None:
        self.items: deque[Any] = deque()
        self.changed = asyncio.Event()
        self.received = 0
        self.has_gap = False  # an item is missing, as it could not travel


class _Reader(Actor):
    """Receives the items of one stream, in their order."""

    def __init__(self, inbox: _Inbox) -> None:
        self._inbox = inbox

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Take an item."""
        inbox = self._inbox
        match message:
            case Item(value=value, number=number):
                inbox.has_gap |= number != inbox.received
                if not inbox.has_gap:
                    inbox.received += 1
                    inbox.items.append(value)
            case LastItem(count=count):
                inbox.has_gap |= count != inbox.received
            case _:
                self.unhandled(message)
        inbox.changed.set()


class _Attempt:
    """A stream from one node."""

    def __init__(self, caller: Caller, calling: Calling, pick: Pick) -> None:
        self._caller = caller
        self._calling = calling
        self._pick = pick
        self._inbox = _Inbox()
        self.read = 0
        self.end = End("timed out", "given up", Outcome.IGNORED)
        self.answered: Answered | None = None

    async def items(self) -> AsyncIterator[Any]:
        """Yield the items. Afterwards `end` and `answered` say how the stream has ended."""
        caller, loop, inbox = self._caller, self._caller.system.loop, self._inbox
        node = caller.table.nodes.get(self._pick.endpoint.instance)
        if node is None or not node.connected:
            self.end = End("not begun", "the link is down", Outcome.UNREACHABLE)
            return
        left_s = self._calling.deadline - loop.time()
        message = caller.message(self._calling, left_s, _AHEAD)
        reader = caller.system.spawn(_Reader, inbox)
        asking = loop.create_task(caller.ask(node, message, left_s, reader))
        asking.add_done_callback(lambda _: inbox.changed.set())
        try:
            while True:
                while inbox.items:
                    self.read += 1
                    if self.read % (_AHEAD // 2) == 0:
                        node.ref.tell(ReadOn(message.number, _AHEAD // 2), reader)
                    yield inbox.items.popleft()
                if inbox.has_gap:
                    text = f"service {self._calling.service!r}, at {node.url}: item {self.read}"
                    raise CodecError(
                        f"{text} cannot be serialized; see the node's log for the cause"
                    )
                if asking.done() and self._is_complete(asking):
                    return
                inbox.changed.clear()
                await inbox.changed.wait()
        finally:
            asking.cancel()  # tells the node, unless it has ended
            await asyncio.wait([asking])
            reader.stop()

    def _is_complete(self, asking: asyncio.Task[tuple[Answered | None, End]]) -> bool:
        """True if all items have arrived: the answer may come before the last ones."""
        self.answered, self.end = asking.result()
        return self.answered is None or self.read >= (self.answered.value or 0)


async def stream(
    caller: Caller, begin: Callable[[], Awaitable[Calling]]
) -> AsyncGenerator[Any, None]:
    """Yield the items of a flow's generator, or raise its error."""
    calling = await begin()
    while True:
        pick = await caller.pick_patiently(calling)
        attempt = _Attempt(caller, calling, pick)
        first_at: float | None = None
        try:
            async for item in attempt.items():
                if first_at is None:
                    first_at = caller.system.loop.time()
                yield item
        finally:
            now = caller.system.loop.time()
            latency_s = (first_at or now) - pick.sent_at
            calling.found.balancer.report(pick, attempt.end.outcome, now, latency_s)
        end = attempt.end
        if end.kind == "answered":
            assert attempt.answered is not None
            if attempt.answered.code != Code.OK.value:
                result_of(attempt.answered)  # raises
            return
        if attempt.read:
            urls = [*calling.urls, pick.endpoint.address]
            error = CallTimeout if end.kind == "timed out" else NoHealthyEndpoint
            raise error(
                calling.service, f"interrupted after {attempt.read} items: {end.reason}", urls
            )
        await caller.check_retry(calling, pick, end)
