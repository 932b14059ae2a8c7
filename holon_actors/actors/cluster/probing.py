"""The order of probes and the probes in progress, as in SWIM (Das, Gupta, Motivala 2002).

Members are probed in a random order, which is shuffled again only after a full round (section 4.3).
Among n members, each is therefore probed at least once in 2n intervals.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from holon_actors.util.random_source import RandomSource

__all__ = ["PendingProbe", "Probes", "Relay", "RoundRobin"]


class RoundRobin:
    """Returns members in rounds, each round in a new random order."""

    def __init__(self) -> None:
        self._round: list[str] = []

    def next(self, members: Collection[str], rng: RandomSource) -> str | None:
        """Return the next of `members`, or None if `members` is empty."""
        while members:
            while self._round:
                member = self._round.pop()
                if member in members:
                    return member
            self._round = sorted(members)
            rng.shuffle(self._round)
        return None


@dataclass(slots=True)
class PendingProbe:
    """An unanswered ping, sent directly at first and then also through helpers."""

    target: str
    incarnation: int
    refutation: int
    since: float
    direct_until: float
    until: float
    helpers: tuple[str, ...] | None = None
    nacks: int = 0

    @property
    def due(self) -> float:
        """The time of the next step: asking helpers, or the end of the probe."""
        return self.direct_until if self.helpers is None else self.until


@dataclass(slots=True)
class Relay:
    """A ping on behalf of another member, the asker."""

    asker: str
    number: int  # the number of the asker's probe
    target: str
    until: float  # a nack is sent at this time


class Probes:
    """Probes and relays in progress, by the numbers of their pings."""

    def __init__(self) -> None:
        self._number = 0
        self.probes: dict[int, PendingProbe] = {}
        self.relays: dict[int, Relay] = {}

    def next_number(self) -> int:
        """Return the number for a new ping. No number is used twice."""
        self._number += 1
        return self._number

    def targets(self) -> set[str]:
        """Return the addresses of the members that are being probed."""
        return {probe.target for probe in self.probes.values()}

    def clear(self) -> None:
        """Drop all probes and relays. Late answers are then ignored."""
        self.probes.clear()
        self.relays.clear()

    def next_due(self) -> float:
        """Return the time of the next step of any probe or relay, or infinity."""
        dues = [probe.due for probe in self.probes.values()]
        dues += [relay.until for relay in self.relays.values()]
        return min(dues, default=float("inf"))
