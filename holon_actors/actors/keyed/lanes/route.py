"""A client's end of a lane: it sends the messages, and learns their fate from the host."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from itertools import starmap
from typing import TYPE_CHECKING, Any, TypeAlias, cast

from holon_transports import CodecError

from holon_actors.actors.kernel.address import Address
from holon_actors.actors.kernel.asks.leaving import WatchedAsk
from holon_actors.actors.kernel.reasons import LINK_FULL, NODE_LOST
from holon_actors.actors.kernel.ref import ActorRef, DeadRef
from holon_actors.actors.keyed.core import wire
from holon_actors.actors.keyed.core.environment import NodeId
from holon_actors.actors.keyed.core.lanes import LaneSender, LinkCheck
from holon_actors.actors.keyed.core.shards import find_shard
from holon_actors.actors.keyed.remote_route import RemoteRoute
from holon_actors.actors.keyed.waiting import Pending
from holon_actors.actors.remote.conversations.conversation import Conversation
from holon_actors.actors.remote.conversations.proxies import mark_undelivered
from holon_actors.actors.remote.errors import RemoteProtocolError
from holon_actors.actors.remote.sending.envelopes import (
    IN_LANE,
    KEYED_ASK,
    KEYED_SEND,
    KEYED_TELL,
    LOCATE,
    OPEN_LANE,
)
from holon_actors.actors.remote.sending.outbound import CLOSED
from holon_actors.actors.remote.sending.traced_messages import in_trace
from holon_actors.trace_context import TraceContext, current_trace

if TYPE_CHECKING:
    from holon_actors.actors.keyed.lanes.router import ClientRouter

# A lane in use looks for doubts about its link this often, and not for each message.
_REVIEW_TICKS = 0.5

_Header: TypeAlias = tuple[object, ...]
# The first fields of a `Pending`. A tuple is cheaper, and few messages are ever returned.
_Sent: TypeAlias = tuple[
    str, object, ActorRef[Any] | None, asyncio.Future[Any] | None, TraceContext | None, bool, float
]


class _ImmediateReply:
    """Stands for the future of an ask, and passes its value or its error on at once.

    The callback of a future would run later, and so after the end of a session that has followed.
    """

    def __init__(self, take_outcome: Callable[[object], None]) -> None:
        self.set_result = take_outcome
        self.set_exception = take_outcome

    def done(self) -> bool:
        return False


class LaneRoute(RemoteRoute):
    """The way from a client to the keys of one name on one host. See `core.lanes`."""

    __slots__ = (
        "_is_locating",
        "_number",
        "_review_at",
        "_router",
        "check",
        "has_store_outage",
        "host",
        "is_open",
        "sender",
        "used_at",
    )

    def __init__(self, router: ClientRouter, conversation: Conversation, host: NodeId) -> None:
        super().__init__(conversation, router.name)
        now = conversation.clock()
        self.host = host
        self.is_open = True
        self.has_store_outage = False
        self.used_at = now  # This may lag by the time between two reviews.
        self.sender: LaneSender[_Sent] = LaneSender()
        self.check = LinkCheck(self._system.heartbeat, now)
        self._router = router
        self._is_locating = False
        self._review_at = -math.inf
        self._number = self._request(self._end, OPEN_LANE)

    # --- the protocol ---

    def _request(self, take_outcome: Callable[[object], None], kind: int, *fields: object) -> int:
        number = self.conversation.new_number()
        reply = cast("asyncio.Future[object]", _ImmediateReply(take_outcome))
        node = DeadRef(self._system, Address(self.host_name, "/", None, self.host.address))
        self.conversation.asks[number] = (reply, node)
        self.outbound.add_own((kind, number, self._name, *fields), None)
        return number

    def locate(self, shard: int | None) -> None:
        """Ask the peer what it has taken and serves. With a `shard`, also ask for the hosts."""
        if self.is_open and not self._is_locating:
            self._is_locating = True
            self.check.asked_at = self.conversation.clock()
            self._request(self._take_location, LOCATE, self._number, shard)

    def _take_location(self, outcome: object) -> None:
        self._is_locating = False
        if isinstance(outcome, BaseException):
            self._router.note_failure(self.host.address, outcome)
            return
        try:
            location = wire.unpack_location(outcome)
        except RemoteProtocolError as error:
            self.conversation.session.abort(f"protocol violation: {error}")
            return
        self.has_store_outage = location.has_store_outage
        self.sender.confirm(location.last_taken)
        now = self.conversation.clock()
        is_believed = self.check.take_reply(self._router.caller.stalls.note_running(now), now)
        serving = location.serving if is_believed and self.is_open else 0
        self._router.take_location(self, location, serving)

    def _end(self, outcome: object) -> None:
        """Take the number of the last message that the host has taken, or the loss of the link."""
        self.is_open = False
        if type(outcome) is int:
            ignored = self.sender.end(outcome)
            for number in ignored:
                self.conversation.asks.pop(number, None)
            self._router.note_end(self, list(starmap(Pending, ignored.values())))
            return
        unconfirmed = self.sender.lose()  # The conversation itself fails the asks.
        self._router.note_loss(self)
        for tell in starmap(Pending, unconfirmed):
            recipient = self._router.make_ref(tell.key)
            self._system.dead_letter(tell.message, tell.sender, recipient, NODE_LOST)

    # --- messages ---

    def tell(
        self,
        ref: ActorRef[Any],
        key: str,
        message: Any,
        sender: ActorRef[Any] | None,
        *,
        has_waited: bool = False,
    ) -> None:
        """See `RemoteRoute`."""
        outbound = self.outbound
        if outbound._run is not CLOSED:  # An open batch is not counted in `free_slots` yet.
            outbound.close_run()
        if outbound.free_slots <= 0 and not has_waited:
            self._system.dead_letter(message, sender, ref, LINK_FULL)
            return
        conversation = self.conversation
        trace = current_trace.get()
        tell = (key, message, sender, None, trace, False, math.inf)
        if conversation.clock() > self._review_at and self._hold_for_check(tell):
            return
        number = conversation.new_number()
        source = 0 if sender is None else outbound.source(sender)
        header: _Header = (IN_LANE, self._number, number, KEYED_TELL, self._name, key, source)
        if trace is not None:
            header = in_trace(conversation, header, trace)
        # The tell is kept before it is sent, so that it is reported if sending ends the session.
        self.sender.tells[number] = tell
        try:
            outbound.add(header, message)
        except CodecError as error:
            self.sender.tells.pop(number, None)
            outbound._unsent(ref, sender, [(message, error)])

    def ask(
        self,
        ref: ActorRef[Any],
        key: str,
        message: Any,
        sender: ActorRef[Any] | None,
        reply: asyncio.Future[Any],
        limit_s: float | None,
        *,
        is_send: bool = False,
    ) -> int:
        """See `RemoteRoute`. The number is 0 if the ask has to wait for a check of the link."""
        conversation = self.conversation
        now = conversation.clock()
        trace = current_trace.get()
        deadline = math.inf if limit_s is None else now + limit_s
        call = (key, message, sender, reply, trace, is_send, deadline)
        if now > self._review_at and self._hold_for_check(call):
            return 0
        number = conversation.new_number()
        source = 0 if sender is None else self.outbound.source(sender)
        lane = self._number
        header: _Header = (
            IN_LANE,
            lane,
            number,
            KEYED_ASK,
            self._name,
            key,
            source,
            number,
            limit_s,
        )
        if is_send:
            header = (IN_LANE, lane, number, KEYED_SEND, self._name, key, source, number)
        if trace is not None:
            header = in_trace(conversation, header, trace)
        self.sender.calls[number] = call
        conversation.asks[number] = (reply, ref)
        try:
            conversation.add_urgent(self.outbound.add, header, message)
        except CodecError as error:
            self.sender.calls.pop(number, None)
            conversation.asks.pop(number, None)
            mark_undelivered(error)
            raise
        return number

    def end_ask(self, number: int, message: object, reply: asyncio.Future[Any]) -> None:
        """See `RemoteRoute`."""
        self.sender.calls.pop(number, None)
        if number in self.conversation.asks:
            super().end_ask(number, message, reply)

    def _watch(self, reply: Any, end_ask: Callable[[Any], None]) -> None:
        super()._watch(reply, end_ask)
        # A `WatchedAsk` calls no watcher for a result, but a lane has to forget the ask then too.
        if isinstance(reply, WatchedAsk):
            reply.add_done_callback(end_ask)

    @property
    def has_open_message(self) -> bool:
        """True if a caller waits for a reply, or a tell is not confirmed."""
        calls = starmap(Pending, self.sender.calls.values())
        return bool(self.sender.tells) or not all(call.has_caller_left for call in calls)

    def _hold_for_check(self, sent: _Sent) -> bool:
        """Note a use of this lane. If its link is in doubt, make the message wait: return True."""
        router = self._router
        session = self.conversation.session
        now = self.used_at = self.conversation.clock()
        is_due = self.check.is_due(router.caller.stalls.note_running(now), session.silent_s(now))
        if is_due and not session.busy:
            pending = Pending(*sent)
            if self._may_close_routes(pending.key):
                router.take_back(self, [pending])
                return True
        self._review_at = now + _REVIEW_TICKS * router.search.tick_s
        router.step_within(router.search.tick_s)
        return False

    def require_review(self) -> None:
        """Have the next message call for a step, as the router has taken its last one."""
        self._review_at = -math.inf

    def _may_close_routes(self, key: str) -> bool:
        """Return whether no message could overtake another if one for a key went back to wait."""
        # While the route of a shard is being opened, later messages of it are still waiting.
        is_routed = self._router.routes[find_shard(key)] is self
        return is_routed and not self.has_open_message
