"""The endpoints of one priority and zone, and the strategies that choose among them.

A *strategy* is a function that chooses a usable member of a pool for the next call. "least-loaded"
and "peak-ewma" draw two members at random and take the better one. A pool is *even* if all its
usable members have the same share, which allows cheaper draws.

The strategies count only the calls that this caller has in flight. What endpoints report of their
load would be old when it arrives, and would send all callers to the same endpoint.
"""

from bisect import bisect
from collections.abc import Callable
from itertools import accumulate
from math import exp, log, sqrt
from typing import Final, Literal

from holon_actors.errors import ConfigError
from holon_actors.mesh.balancing.member import UNKNOWN, PoolMember
from holon_actors.util.random_source import UniformSource

_DRAWS_MAX = 20

StrategyName = Literal["round-robin", "random", "least-loaded", "peak-ewma", "consistent-hash"]


class Pool:
    """Members to choose from.

    Invariant: `usable[member.place] is member` for each usable member.
    """

    __slots__ = ("_warm_at", "_weights", "in_flight", "rank", "size", "usable")

    def __init__(self, rank: tuple[int, int]) -> None:
        self.rank = rank  # Pools with a lower rank are used first.
        self.usable: list[PoolMember] = []
        self.size = 0  # the number of members, usable or not
        self.in_flight = 0
        self._weights: dict[float, int] = {}  # the number of usable members with each weight
        self._warm_at = 0.0  # from then on no member is new

    def use(self, member: PoolMember) -> None:
        """Let calls go to a member."""
        if member.place < 0:
            member.place = len(self.usable)
            self.usable.append(member)
            self._warm_at = max(self._warm_at, member.warm_at)
            self._weights[member.weight] = self._weights.get(member.weight, 0) + 1

    def leave_out(self, member: PoolMember) -> None:
        """Let no more calls go to a member."""
        place = member.place
        if place >= 0:
            last = self.usable.pop()
            if last is not member:
                self.usable[place] = last
                last.place = place
            member.place = -1
            remaining = self._weights.pop(member.weight) - 1
            if remaining:
                self._weights[member.weight] = remaining

    def is_even(self, now: float) -> bool:
        """True if all members have the same share."""
        return len(self._weights) == 1 and now >= self._warm_at

    def draw(self, now: float, rng: UniformSource) -> PoolMember:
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

    def draw_two(self, rng: UniformSource) -> tuple[PoolMember, PoolMember]:
        """Return two different members, if there are two, whatever their shares."""
        usable = self.usable
        count = len(usable)
        if count == 1:
            return usable[0], usable[0]
        # One random number gives both places. The second one skips over the first.
        place, other = divmod(int(rng.random() * count * (count - 1)), count - 1)
        return usable[place], usable[other + (other >= place)]


def draw_by_share(members: list[PoolMember], now: float, rng: UniformSource) -> PoolMember:
    """Return a member with a probability in proportion to its share, in linear time."""
    sums = list(accumulate(member.share(now) for member in members))
    if not sums[-1]:
        return members[int(rng.random() * len(members))]
    return members[bisect(sums, rng.random() * sums[-1], hi=len(sums) - 1)]


# --- strategies ---


Choose = Callable[[Pool, float, UniformSource], PoolMember]

# The cost of a member that has yet to answer its first call; larger than any real cost.
_WAITED_FOR = 1e100
_SLOWER = 2.0  # a smaller factor between two latencies may be chance
# A slow endpoint keeps at least this share of its calls, which show when it has recovered.
_KEPT_MIN = 0.1


def _round_robin() -> Choose:
    position = -1

    def choose(pool: Pool, now: float, rng: UniformSource) -> PoolMember:
        nonlocal position
        if not pool.is_even(now):
            return pool.draw(now, rng)
        position += 1
        return pool.usable[position % len(pool.usable)]

    return choose


def _least_loaded(pool: Pool, now: float, rng: UniformSource) -> PoolMember:
    if not pool.is_even(now):
        return _weighted(pool, now, rng)
    first, second = pool.draw_two(rng)
    if not second.may_relieve(first):
        return first
    if second.in_flight != first.in_flight:
        return second if second.in_flight < first.in_flight else first
    # A caller with few calls at a time sees only ties. The member that was slower lately loses
    # them.
    return second if second.slowness < first.slowness else first


def _peak_ewma(pool: Pool, now: float, rng: UniformSource) -> PoolMember:
    if not pool.is_even(now):
        return _weighted(pool, now, rng)
    first, second = pool.draw_two(rng)
    if not second.may_relieve(first):
        return first
    return second if _cost(second) < _cost(first) else first


def _weighted(pool: Pool, now: float, rng: UniformSource) -> PoolMember:
    """Draw a member by its share. It loses the call to a second one only if it is clearly more
    loaded or slower. The draws are independent, so no member gets more than twice its share.
    """
    first = pool.draw(now, rng)
    second = pool.draw(now, rng)
    share = first.share(now)
    if not second.may_relieve(first) or not share:
        return first
    fair_part = share / (share + second.share(now))
    expected = fair_part * (first.in_flight + second.in_flight)
    if first.in_flight > expected + 1 + sqrt(expected * (1 - fair_part)):
        return second
    if UNKNOWN in (first.pace, second.pace):
        return first
    keep_chance = max(_KEPT_MIN, _SLOWER * exp(second.pace - first.pace))
    return first if rng.random() < keep_chance else second


def _cost(member: PoolMember) -> float:
    """Return the logarithm of what one more call would take behind those in flight."""
    in_flight = member.in_flight
    if member.slowness == UNKNOWN:
        # One call may go there to measure the latency. Others go elsewhere until it has replied.
        return _WAITED_FOR * in_flight if in_flight else UNKNOWN
    return member.slowness + log(in_flight + 1)


# Each value makes a strategy. Only round-robin has state, and needs a new one for each balancer.
STRATEGIES: Final[dict[StrategyName, Callable[[], Choose]]] = {
    "round-robin": _round_robin,
    "random": lambda: Pool.draw,
    "least-loaded": lambda: _least_loaded,
    "peak-ewma": lambda: _peak_ewma,
    "consistent-hash": lambda: Pool.draw,  # for calls without a key
}


def check_strategy(name: str) -> None:
    """Raise `ConfigError` if there is no such strategy."""
    if name not in STRATEGIES:
        raise ConfigError(f"strategy={name!r}: must be one of {', '.join(STRATEGIES)}")
