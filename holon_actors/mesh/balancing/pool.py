"""The endpoints of one priority and zone. Adding, removing and drawing one take constant time."""

from __future__ import annotations

from holon_actors.mesh.balancing.member import Member
from holon_actors.util.random_source import UniformSource

__all__ = ["Pool"]

_DRAWS_MAX = 20


class Pool:
    """Members to choose from.

    Invariant: `usable[member.place] is member` for each usable member.
    """

    __slots__ = ("_heaviest", "_warm_at", "in_flight", "rank", "size", "usable")

    def __init__(self, rank: tuple[int, int]) -> None:
        self.rank = rank  # pools with a lower one are used first
        self.usable: list[Member] = []
        self.size = 0  # with those that are not usable
        self.in_flight = 0
        self._heaviest = 0.0  # the largest weight, or 0 if all weigh the same
        self._warm_at = 0.0  # from then on no member is new

    def use(self, member: Member) -> None:
        """Let calls go to a member."""
        if member.place < 0:
            member.place = len(self.usable)
            self.usable.append(member)
            self._note_weight(member)

    def leave_out(self, member: Member) -> None:
        """Let no more calls go to a member."""
        place = member.place
        if place >= 0:
            last = self.usable.pop()
            if last is not member:
                self.usable[place] = last
                last.place = place
            member.place = -1

    def is_even(self, now: float) -> bool:
        """True if all members have the same share."""
        return not self._heaviest and now >= self._warm_at

    def draw(self, now: float, rng: UniformSource) -> Member:
        """Return a usable member: the more probable, the more it weighs. There must be one."""
        usable = self.usable
        count = len(usable)
        if not self._heaviest and now >= self._warm_at:  # `is_even`, without the call
            return usable[int(rng.random() * count)]
        heaviest = self._heaviest or usable[0].weight
        for _ in range(_DRAWS_MAX):
            member = usable[int(rng.random() * count)]
            if rng.random() * heaviest < member.share(now):
                return member
        return max(usable, key=lambda member: member.share(now))

    def draw_two(self, now: float, rng: UniformSource) -> tuple[Member, Member]:
        """Return two different members, if there are two."""
        usable = self.usable
        count = len(usable)
        if count == 1:
            return usable[0], usable[0]
        if not self._heaviest and now >= self._warm_at:
            place, other = divmod(int(rng.random() * count * (count - 1)), count - 1)
            return usable[place], usable[other + (other >= place)]
        first, second = self.draw(now, rng), self.draw(now, rng)
        if second is first:
            second = usable[(first.place + 1 + int(rng.random() * (count - 1))) % count]
        return first, second

    def _note_weight(self, member: Member) -> None:
        self._warm_at = max(self._warm_at, member.warm_at)
        if self._heaviest or member.weight != self.usable[0].weight:
            self._heaviest = max(self._heaviest, member.weight, self.usable[0].weight)
