"""Probes: actors whose messages a test reads one by one.

    probe = sim.probe()
    service.tell(Subscribe(), probe.ref)
    update = await probe.expect(Update, within=1.0)

A probe keeps its messages, in the order of their arrival, until the test asks for them. Time limits
are in seconds of the event loop's clock, which is virtual in a simulation.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar, overload

from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.reply import DeferredReply
from holon_actors.actors.system import ActorSystem
from holon_actors.testing._text.describe import describe
from holon_actors.testing.conditions import call_check
from holon_actors.testing.errors import ExpectationFailed

M = TypeVar("M")


class _Received(NamedTuple):
    """A message with its sender and the handle for the reply."""

    message: Any
    sender: ActorRef[Any] | None
    reply: DeferredReply


class _ProbeActor(Actor):
    def __init__(self, take: Callable[[_Received], None]) -> None:
        self._take = take

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        self._take(_Received(message, sender, self.defer_reply()))


class Probe:
    """An actor whose messages a test can read and check. Without `name`, a name is generated.

    Attributes:
        ref: The reference of the probe, to be given to other actors.
        messages: All received messages, oldest first.
    """

    def __init__(self, system: ActorSystem, name: str | None = None) -> None:
        self._unread: deque[_Received] = deque()
        self._latest: _Received | None = None
        self._came = asyncio.Event()
        self.messages: list[Any] = []
        self.ref: ActorRef[Any] = system.spawn(_ProbeActor, self._take, name=name)

    def _take(self, received: _Received) -> None:
        self.messages.append(received.message)
        self._unread.append(received)
        self._came.set()

    @overload
    async def expect(self, wanted: type[M], within: float = 1.0) -> M: ...
    @overload
    async def expect(self, wanted: Any = ..., within: float = 1.0) -> Any: ...
    async def expect(self, wanted: Any = object, within: float = 1.0) -> Any:
        """Return the next unread message, if it matches `wanted`: a class, a function that returns
        True for the message, or an equal value. By default any message matches.

        Raises `ExpectationFailed` if the message does not match, or if no message arrives within
        `within` seconds.
        """
        received = await self._next(within)
        if received is None:
            raise ExpectationFailed(_describe_wanted(wanted), None, within)
        self._latest = received
        if not await _fits(received.message, wanted):
            raise ExpectationFailed(_describe_wanted(wanted), describe(received.message), within)
        return received.message

    async def expect_none(self, within: float = 1.0) -> None:
        """Wait for `within` seconds, and raise `ExpectationFailed` if there is an unread message or
        a message arrives.
        """
        received = await self._next(within)
        if received is not None:
            raise ExpectationFailed(None, describe(received.message), within)

    async def _next(self, within: float) -> _Received | None:
        try:
            async with asyncio.timeout(within):
                while not self._unread:
                    self._came.clear()
                    await self._came.wait()
        except TimeoutError:
            if not self._unread:
                return None
        return self._unread.popleft()

    def tell(self, ref: ActorRef[Any], message: Any) -> None:
        """Send a message to an actor, with the probe as the sender."""
        ref.tell(message, self.ref)

    def reply(self, value: Any) -> None:
        """Reply to the message that `expect` returned last. If it was an ask, the ask gets `value`;
        otherwise `value` is sent to the sender.

        Raises `AlreadyReplied` the second time, and `ExpectationFailed` before the first `expect`.
        """
        if self._latest is None:
            raise ExpectationFailed("a message to reply to", None, 0.0)
        self._latest.reply.send(value)

    @property
    def sender(self) -> ActorRef[Any] | None:
        """The sender of the message that `expect` returned last, or None."""
        return None if self._latest is None else self._latest.sender

    def watch(self, ref: ActorRef[Any]) -> None:
        """Let the probe receive `Terminated` when an actor stops."""
        actor: Actor = self.ref.instance  # type: ignore[attr-defined]
        actor.watch(ref)


async def _fits(message: Any, wanted: Any) -> bool:
    if isinstance(wanted, type):
        return isinstance(message, wanted)
    if callable(wanted) and not isinstance(wanted, ActorRef):
        return bool(await call_check(wanted, message))
    return bool(message == wanted)


def _describe_wanted(wanted: Any) -> str:
    if wanted is object:
        return "a message"
    if isinstance(wanted, type):
        return wanted.__name__
    return getattr(wanted, "__qualname__", None) or describe(wanted)
