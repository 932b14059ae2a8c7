"""The endpoints of one priority and zone. Adding, removing and drawing one take constant time."""

from __future__ import annotations

from bisect import bisect
from itertools import accumulate

from holon_actors.mesh.balancing.member import Member
from holon_actors.util.random_source import UniformSource

__all__ = ["Pool", "draw_by_share"]

_DRAWS_MAX = 20


class Pool:
    """Members to choose from.

    Invariant: `usable[member.place] is member` for each usable member.
    """

    __slots__ = ("_warm_at", "_weights", "in_flight", "rank", "size", "usable")

    def __init__(self, rank: tuple[int, int]) -> None:
        self.rank = rank  # pools with a lower one are used first
        self.usable: list[Member] = []
        self.size = 0  # with those that are not usable
        self.in_flight = 0
        self._weights: dict[float, int] = {}  # the number of usable members with each weight
        self._warm_at = 0.0  # from then on no member is new

    def use(self, member: Member) -> None:
        """Let calls go to a member."""
        if member.place < 0:
            member.place = len(self.usable)
            self.usable.append(member)
            self._warm_at = max(self._warm_at, member.warm_at)
            self._weights[member.weight] = self._weights.get(member.weight, 0) + 1

    def leave_out(self, member: Member) -> None:
        """Let no more calls go to a member."""
        place = member.place
        if place >= 0:
            last = self.usable.pop()
            if last is not member:
                self.usable[place] = last
                last.place = place
            member.place = -1
            if others := self._weights.pop(member.weight) - 1:
                self._weights[member.weight] = others

    def is_even(self, now: float) -> bool:
        """True if all members have the same share."""
        return len(self._weights) == 1 and now >= self._warm_at

    def draw(self, now: float, rng: UniformSource) -> Member:
        """Return a usable member: the more probable, the more it weighs. There must be one."""
        usable = self.usable
        count = len(usable)
        if self.is_even(now):
            return usable[int(rng.random() * count)]
        heaviest = max(self._weights)
        for _ in range(_DRAWS_MAX):
            member = usable[int(rng.random() * count)]
            if rng.random() * heaviest < member.share(now):
                return member
        return draw_by_share(usable, now, rng)

    def draw_two(self, rng: UniformSource) -> tuple[Member, Member]:
        """Return two different members, if there are two, whatever their shares."""
        usable = self.usable
        count = len(usable)
        if count == 1:
            return usable[0], usable[0]
        place, other = divmod(int(rng.random() * count * (count - 1)), count - 1)
        return usable[place], usable[other + (other >= place)]


def draw_by_share(members: list[Member], now: float, rng: UniformSource) -> Member:
    """Return a member with a probability in proportion to its share, in linear time."""
    sums = list(accumulate(member.share(now) for member in members))
    if not sums[-1]:
        return members[int(rng.random() * len(members))]
    return members[bisect(sums, rng.random() * sums[-1], hi=len(sums) - 1)]
