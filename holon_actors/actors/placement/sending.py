"""Encodes the messages of a stay. Consecutive tells of one class share an envelope, a *run*."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

from holon_transports import CodecError

from holon_actors.actors.placement import wire
from holon_actors.actors.placement.decisions import Window
from holon_actors.actors.remote.envelopes import PLACED
from holon_actors.actors.remote.traced_messages import in_trace

if TYPE_CHECKING:
    from holon_transports.codec import RunKind

    from holon_actors.actors.remote.conversation import Conversation

__all__ = ["Sender"]


class Sender:
    """Adds messages to `window`, their futures to `asks`, and sends them. `on_unsent` is called
    with the number of a message that cannot be encoded.
    """

    __slots__ = ("_asks", "_conversation", "_on_unsent", "_outbound", "_stay", "_window")

    def __init__(
        self,
        conversation: Conversation,
        stay: int,
        window: Window,
        asks: dict[int, Any],
        on_unsent: Callable[[int, CodecError], None],
    ) -> None:
        self._conversation = conversation
        self._outbound = conversation.outbound
        self._stay = stay
        self._window = window
        self._asks = asks
        self._on_unsent = on_unsent

    def send(self, items: Iterator[Any]) -> None:
        """Send items of a mailbox, until the link is full or lost."""
        conversation, outbound = self._conversation, self._outbound
        for item in items:
            if type(item) is tuple and item[2] is not None:
                number = self._window.add(item)
                self._asks[number] = item[2]
                self._send_one(number, item)
            elif (kind := self._run_kind(item)) is None:
                self._send_one(self._window.add(item), item)
            else:
                following = self._send_run(kind, item, items)
                if following is not None and not conversation.over:
                    self._send_one(*following)
            if conversation.over or not outbound.has_room:
                return

    def _add(self, item: Any) -> int:
        number = self._window.add(item)
        if type(item) is tuple and item[2] is not None:
            self._asks[number] = item[2]
        return number

    def _send_one(self, number: int, item: Any) -> None:
        message, sender, answer, *rest = item if type(item) is tuple else (item, None, None)
        outbound = self._outbound
        source = 0 if sender is None else outbound.source(sender)
        header = (PLACED, wire.TELL if answer is None else wire.ASK, self._stay, number, source)
        trace = rest[0] if rest else None
        sent = header if trace is None else in_trace(self._conversation, header, trace)
        try:
            if answer is None:
                outbound.add_own(sent, message)
            else:
                self._conversation.add_urgent(outbound.add_own, sent, message)
        except CodecError as error:
            self._on_unsent(number, error)

    def _run_kind(self, item: Any) -> RunKind | None:
        if type(item) is tuple:
            if len(item) > 3 and item[3]:
                return None
            item = item[0]
        try:
            return self._outbound.run_kind(type(item))
        except CodecError:
            return None  # reported when it is sent alone

    def _send_run(self, kind: RunKind, item: Any, items: Iterator[Any]) -> tuple[int, Any] | None:
        """Send the tells that are like `item`. Returns the first other item with its number, if
        that was taken from `items`.
        """
        message, sender = item[:2] if type(item) is tuple else (item, None)
        cls, take, most = type(message), kind.take, kind.most
        run: list[Any] = []
        fields: list[Any] = []
        while (taken := take(message)) is not None:
            run.append(item)
            fields += taken or (None,)
            item = None if len(run) == most else next(items, None)
            if type(item) is tuple:
                if item[1] is not sender or item[2] is not None or (len(item) > 3 and item[3]):
                    break
                message = item[0]
            elif sender is None:
                message = item
            else:
                break
            if type(message) is not cls:
                break
        first = self._window.add_all(run)
        following = None if item is None else (self._add(item), item)
        if run:
            source = 0 if sender is None else self._outbound.source(sender)
            try:
                self._outbound.add_own_run(
                    (PLACED, wire.RUN, self._stay, first, source), cls, fields
                )
            except CodecError:
                for number, each in enumerate(run, first):
                    self._send_one(number, each)
        return following
