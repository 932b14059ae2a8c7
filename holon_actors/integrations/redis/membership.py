"""What a consumer remembers of its place in a group, from one connection to the next. Pure."""

from __future__ import annotations

import os
import re
import secrets
import socket
from collections import OrderedDict
from collections.abc import Collection, Iterable, Sequence

from holon_actors.integrations.consuming.message import Settled
from holon_actors.integrations.redis.stream import Entry, Key, Pending

__all__ = ["Finished", "Membership", "claimable", "is_generated", "released_counts"]

SUSPECT_DELIVERIES = 2  # with so many, the next attempt runs alone: see `Message.may_have_killed`
FINISHED_S = 300.0
FINISHED_MAX = 10_000
FINISHED_BYTES_MAX = 32 * 2**20
_GENERATED = re.compile(r".*-\d+-[0-9a-f]{12}")


class Finished:
    """The last outcomes of a flow that must not run twice. A failover can lose an acknowledgement,
    and then the outcome is written again.
    """

    def __init__(self) -> None:
        self._kept: OrderedDict[Key, tuple[Settled, float, int]] = OrderedDict()
        self._bytes = 0

    def add(self, done: Iterable[Settled], now: float) -> None:
        """Remember outcomes, and forget the oldest ones that are over a limit."""
        for settled in done:
            entry = settled.message.origin
            if (earlier := self._kept.pop(entry.key, None)) is not None:
                self._bytes -= earlier[2]
            size = len(settled.result or b"") + sum(map(len, entry.fields.values()))
            self._kept[entry.key] = settled, now, size
            self._bytes += size
        while len(self._kept) > FINISHED_MAX or self._bytes > FINISHED_BYTES_MAX:
            self._bytes -= self._kept.popitem(last=False)[1][2]

    def outcome_of(self, entry: Entry, now: float) -> Settled | None:
        """Return the outcome of an entry. A stream that was deleted may use an id again."""
        settled, at, _ = self._kept.get(entry.key, (None, 0.0, 0))
        if settled is None or now - at > FINISHED_S:
            return None
        return settled if settled.message.origin.fields == entry.fields else None


class Membership:
    """The name of a consumer, and what it knows of the entries that are pending under that name."""

    def __init__(self, name: str | None) -> None:
        self.is_named = name is not None  # by the user: the next process has the same name
        self.name = name or f"{socket.gethostname()}-{os.getpid()}-{secrets.token_hex(6)}"
        self.attempted: Collection[Key] | None = None  # by the last connection; None: unknown
        self.finished = Finished()


def is_generated(name: str) -> bool:
    """Return whether a name is a default one, which no later consumer will use."""
    return _GENERATED.fullmatch(name) is not None


def released_counts(own: Iterable[Pending], attempted: Collection[Key] | None) -> dict[Key, int]:
    """Return the delivery counts with which entries go back to the group. The last delivery counts
    if it was `attempted`, or if that is unknown.
    """
    return {
        each.key: max(0, each.deliveries - (attempted is not None and each.key not in attempted))
        for each in own
        if not each.is_released
    }


def claimable(idle: Sequence[Pending], room: int) -> tuple[list[Pending], Pending | None]:
    """Return the entries to take over together, or else one that may have ended its processes. A
    delivery counts, so no entry is taken along with such a one.
    """
    together = [each for each in idle if each.deliveries < SUSPECT_DELIVERIES][:room]
    return together, None if together or not idle else idle[0]
