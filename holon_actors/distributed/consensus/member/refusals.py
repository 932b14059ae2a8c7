"""Counts the messages that a member rejects, and reports them at a bounded rate."""

from __future__ import annotations

import logging
from collections.abc import Callable

from holon_actors.distributed.consensus.events import MessageRefused
from holon_actors.distributed.consensus.member.member_state import MemberState
from holon_actors.util.throttle import Throttle

__all__ = ["Refusals"]

_QUIET_S = 10.0
_SENDERS_MAX = 100
_SENDER_CHARS = 200


class Refusals:
    """Writes at most one log record and one event per sender in ten seconds."""

    __slots__ = ("_clock", "_log", "_member_state", "_throttles")

    def __init__(
        self,
        member_state: MemberState,
        log: logging.LoggerAdapter[logging.Logger],
        clock: Callable[[], float],
    ) -> None:
        self._member_state = member_state
        self._log = log
        self._clock = clock
        self._throttles: dict[str, Throttle] = {}  # by sender

    def add(self, sender: str, reason: str) -> None:
        """Count a rejected message."""
        self._member_state.refused += 1
        sender = sender[:_SENDER_CHARS]
        # A sender can choose any name, and use any number of them.
        known = sender in self._throttles or len(self._throttles) < _SENDERS_MAX
        throttle = self._throttles.setdefault(sender if known else "others", Throttle(1, _QUIET_S))
        if not throttle.admit(self._clock()):
            return
        count = throttle.drain() + 1
        self._log.warning(
            "rejected %d messages from %s, last reason: %.500s", count, sender, reason
        )
        self._member_state.feed.push(MessageRefused(sender, reason[:500], count))
