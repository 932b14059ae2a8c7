"""The actor `/user/mesh` of a node: replies to calls, and sends its offers to routers."""

from __future__ import annotations

import asyncio
from collections import deque
from contextvars import ContextVar
from dataclasses import dataclass, replace
from itertools import count
from typing import Any, Protocol

from holon_transports import CodecError

from holon_actors.actors import Actor, ActorRef, AlreadyReplied, DeferredReply, Terminated
from holon_actors.actors.remote.error_codec import describe
from holon_actors.actors.remote.flow_control import (
    has_capacity,
    tell_always,
    tell_copy,
    wait_capacity,
)
from holon_actors.flows.inputs import NO_INPUT
from holon_actors.mesh.messages import (
    Answered,
    CallFlow,
    CancelCall,
    CheckHealth,
    ConfirmItems,
    Describe,
    Item,
    LastItem,
    Offers,
    ReadOn,
    Subscribe,
    Unsubscribe,
)
from holon_actors.mesh.plain_results import without_classes
from holon_actors.mesh.views import with_schemas
from holon_actors.serving import Answer, Call, Code, FlowServer
from holon_actors.serving.last_notice import ListPeers
from holon_actors.trace_context import TraceContext

_AHEAD_MAX = 1_000
_AHEAD_BYTES_MAX = 256 * 2**20


ACTOR_NAME = "mesh"
_Key = tuple[ActorRef[Any] | None, int]  # the caller, and the number of its call
_OK = Code.OK.value  # each look at `value` costs a call


# Sends the items of a stream to its reader, no faster than they are read.
#
# The items that are sent and not yet read are limited by number and by size. The reader knows only
# their number, and sends `ReadOn` by that. So a `ConfirmItems` follows large items, and asks for a
# `ReadOn` sooner. Readers of older releases do not know that message, and get no limit by size.


class StreamSender:
    """The node's end of one stream.

    Invariant: while a limit is reached, a `ConfirmItems` follows one of the unread items.
    """

    def __init__(self, call: CallFlow, reader: ActorRef[Any], sender: ActorRef[Any]) -> None:
        self._flow, self._plain = call.flow, call.plain
        self._reader, self._sender = reader, sender
        self._ahead = min(call.ahead, _AHEAD_MAX)
        self._ahead_bytes = max(0, min(call.ahead_bytes, _AHEAD_BYTES_MAX))
        self._unread: deque[int] = deque()  # the sizes of the items
        self._unread_bytes = 0
        self._bytes_since_confirm = 0
        self._read = asyncio.Event()
        self.count = 0  # of the items that were sent

    async def put(self, item: Any) -> None:
        """Send an item, once the reader and the link have capacity for it. Raises `CodecError`."""
        while len(self._unread) >= self._ahead or 0 < self._ahead_bytes <= self._unread_bytes:
            self._read.clear()
            await self._read.wait()
        if not has_capacity(self._reader):
            await wait_capacity(self._reader)
        value = without_classes(item) if self._plain else item
        try:
            # A copy, as a generator may fill the same array again.
            size = tell_copy(self._reader, Item(value, self.count), self._sender)
        except CodecError as error:
            system = self._sender.system
            where = f"service {self._flow!r}, at {system.endpoint or system.name}"
            raise CodecError(f"{where}: item {self.count} cannot be serialized: {error}") from error
        self.count += 1
        self._unread.append(size)
        self._unread_bytes += size
        self._bytes_since_confirm += size
        if self._ahead_bytes and (
            self._bytes_since_confirm >= self._ahead_bytes // 4
            or self.count % self._ahead == 0  # shows a gap also if no later item can be decoded
        ):
            self._bytes_since_confirm = 0
            tell_always(self._reader, ConfirmItems(self.count), self._sender)

    def read_on(self, count: int) -> None:
        """Note that the reader has read `count` more items."""
        for _ in range(min(count, len(self._unread))):
            self._unread_bytes -= self._unread.popleft()
        self._read.set()

    def finish(self) -> None:
        """Report to the reader that no more items follow."""
        tell_always(self._reader, LastItem(self.count), self._sender)


class Node(Protocol):
    """What the actor needs of its node."""

    @property
    def _is_serving(self) -> bool:
        """True until the node starts to drain."""
        ...

    def offers(self) -> Offers:
        """Return everything that the node offers at the moment."""
        ...

    def describe(self) -> dict[str, Any]:
        """Return what the node knows of the mesh."""
        ...

    async def route(self, call: Call) -> Answer:
        """Run a call, or pass it on to a node that can."""
        ...

    async def call(self, service: str, data: Any = NO_INPUT, **options: Any) -> Any:
        """Call a service for a flow that runs here."""
        ...


current_node: ContextVar[Node | None] = ContextVar("holon_mesh_node", default=None)


@dataclass(frozen=True)
class Changed:
    """The node offers something else. No message for the wire: only the node itself sends it."""

    offers: Offers


class NodeActor(Actor):
    """Runs each call in a task of its own, so that calls do not wait for each other."""

    def __init__(self, server: FlowServer, node: Node) -> None:
        self._server = server
        self._node = node
        self._calls: dict[_Key, asyncio.Future[Any]] = {}
        self._keyed: set[asyncio.Future[Any]] = set()  # those with an idempotency key
        self._streams: dict[_Key, StreamSender] = {}
        self._callers: set[ActorRef[Any]] = set()  # watched, as their calls end with them
        self._latest: ActorRef[Any] | None = None  # of these, as a look-up costs more
        self._unnamed = count(1)
        self._subscribers: dict[ActorRef[Any], None] = {}

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        """Take a call, or a subscription."""
        match message:
            case CallFlow():  # first, as there are many
                return self._start(message, sender)
            case Describe(schemas=schemas):
                return self._describe_with_schemas() if schemas else self._node.describe()
            case CheckHealth():
                return Answered((Code.OK if self._node._is_serving else Code.DRAINING).value)
            case CancelCall(number=number):
                task = self._calls.get((sender, number))
                if task is not None:
                    task.cancel()
            case ReadOn(number=number, count=items):
                self._read_on((sender, number), items)
            case Subscribe() if sender is not None:
                self._subscribers[sender] = None
                self.watch(sender)
                tell_always(sender, self._node.offers(), self.ref)
            case Unsubscribe() if sender is not None:
                self._subscribers.pop(sender, None)
                self.unwatch(sender)
            case Changed(offers=offers):
                self._publish(offers)
            case ListPeers():
                return list(self._subscribers)
            case Terminated(ref=ref):
                self._subscribers.pop(ref, None)
                self._callers.discard(ref)
                self._latest = None
                self._forsake(ref)
            case _:
                self.unhandled(message)
        return None

    def stopped(self) -> None:
        """Cancel the calls that are left."""
        for task in self._calls.values():
            task.cancel()

    def _publish(self, offers: Offers) -> None:
        for subscriber in self._subscribers:
            tell_always(subscriber, offers, self.ref)

    def _read_on(self, key: _Key, items: int) -> None:
        stream = self._streams.get(key)
        if stream is not None:
            stream.read_on(items)

    def _forsake(self, gone: ActorRef[Any]) -> None:
        """Cancel the calls of a caller that is gone, except those that it may retry by a key."""
        for (caller, _), task in list(self._calls.items()):
            if caller == gone and task not in self._keyed:
                task.cancel()

    def _start(self, message: CallFlow, sender: ActorRef[Any] | None) -> Answered | None:
        """Run a call. Returns the reply if it is there at once, else it follows."""
        if sender is not self._latest and sender is not None:
            self._latest = sender
            if sender not in self._callers:
                self._callers.add(sender)
                self.watch(sender)
        is_simple = message.key is None and not (message.ahead or message.route or message.plain)
        if is_simple and (sender is None or has_capacity(sender)):
            return self._start_simple(message, sender)
        key = self._key(message, sender)
        task = self.system.loop.create_task(self._run(message, sender, self.defer_reply()))
        self._keep(key, task)
        if message.key is not None and not message.ahead:
            self._keyed.add(task)
            task.add_done_callback(self._keyed.discard)
        return None

    def _keep(self, key: _Key, task: asyncio.Task[None]) -> None:
        """Have a task cancelled with its caller or the node. The reference keeps it alive, too."""
        self._calls[key] = task
        task.add_done_callback(lambda _: self._calls.pop(key, None))

    def _describe_with_schemas(self) -> None:
        reply = self.defer_reply()

        async def describe() -> None:
            try:
                reply.send(await with_schemas(self._node.describe(), self._server.catalog))
            except Exception as error:  # noqa: BLE001  # the one who asks has to know
                reply.fail(error)

        self._keep((None, next(self._unnamed)), self.system.loop.create_task(describe()))

    def _key(self, message: CallFlow, sender: ActorRef[Any] | None) -> _Key:
        key = sender, message.number
        if sender is None or key in self._calls:  # it cannot be cancelled by its number
            return None, next(self._unnamed)
        return key

    def _start_simple(self, message: CallFlow, sender: ActorRef[Any] | None) -> Answered | None:
        """Run a call without a task, as most calls need none."""
        reply: DeferredReply | None = None
        at_once: Answered | None = None
        key: _Key

        def end(answer: Answer) -> None:
            nonlocal at_once
            if reply is None:
                at_once = _reply_of(answer)
            else:
                self._calls.pop(key, None)
                _reply(reply, _reply_of(answer))
                if not self._calls:  # no other reply could share its packet
                    self.system._hurry()

        token = current_node.set(self._node)  # of the flow that starts
        try:
            call = call_of(message)
            execution = self._server.begin(call, end)
        except Exception as error:  # noqa: BLE001  # a malformed message: the caller has to know
            self._server.count_error(None, Code.FAILED)
            return _reply_of(Answer(Code.FAILED, error=error))
        finally:
            current_node.reset(token)
        if execution is not None:
            key = self._key(message, sender)
            self._calls[key] = execution
            reply = self.defer_reply()
        return at_once

    async def _run(
        self, message: CallFlow, sender: ActorRef[Any] | None, reply: DeferredReply
    ) -> None:
        current_node.set(self._node)  # of this task, and of the flow that it runs
        stream = None
        try:
            if message.ahead > 0 and sender is not None:
                stream = StreamSender(message, sender, self.ref)
                self._streams[sender, message.number] = stream
            answer = await self._reply_to(message, sender, stream)
        except asyncio.CancelledError:
            _reply(reply, Answered(Code.CANCELLED.value))
            return
        except Exception as error:  # noqa: BLE001  # a malformed message: the caller has to know
            self._server.count_error(None, Code.FAILED)
            answer = Answer(Code.FAILED, error=error)
        finally:
            self._streams.pop((sender, message.number), None)
        answered = _reply_of(answer)
        if stream is not None:
            # The reader learns how many items there were, as some may still be on their way.
            answered = replace(answered, value=stream.count)
            stream.finish()
        _reply(reply, answered)

    async def _reply_to(
        self, message: CallFlow, sender: ActorRef[Any] | None, stream: StreamSender | None
    ) -> Answer:
        """Run a call once its caller's link has space: else results would pile up here for a caller
        that receives them more slowly than it calls.
        """
        call = call_of(message)
        if sender is not None and not has_capacity(sender):
            began = self.system.clock()
            try:
                async with asyncio.timeout(call.timeout):
                    await wait_capacity(sender)
            except TimeoutError as error:
                self._server.count_error(call.flow, Code.TIMED_OUT)
                return Answer(Code.TIMED_OUT, error=error)
            if call.timeout is not None:
                call.timeout -= self.system.clock() - began
        if message.route or message.plain:
            call.convert = without_classes
        if message.route and stream is None:
            return await self._node.route(call)
        return await self._server.answer(call, None if stream is None else stream.put)


def call_of(message: CallFlow) -> Call:
    """Return a router's call as every way in has it."""
    return Call(
        flow=message.flow,
        version=message.version,
        input=NO_INPUT if message.no_input else message.input,
        timeout=message.timeout_s,
        idempotency_key=message.key,
        trace=TraceContext.parse(message.trace, message.trace_state, message.baggage),
        context=message.context or {},
        retried_above=message.retried_above,
        json=message.json,
        named=message.named,
        caller=message.caller,
    )


def _reply(reply: DeferredReply, answered: Answered) -> None:
    try:
        reply.send(answered)
    except AlreadyReplied:
        return  # the actor has stopped, and the caller has got `ActorStopped`


def _reply_of(answer: Answer) -> Answered:
    if answer.code is Code.OK:
        return Answered(_OK, answer.value)
    error = None if answer.error is None else describe(answer.error)
    return Answered(answer.code.value, None, error, answer.retry_after)
