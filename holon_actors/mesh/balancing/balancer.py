"""Chooses an endpoint for each call to a service, and learns from how the calls end.

All endpoints of a service are in pools by priority and zone. The first pool is used of which at
least half is usable. If there is none, too few would get all calls and fail next: then every
endpoint is used, healthy or not. Keys stay with the usable ones.

An endpoint that fails is ejected (`member.py`). After that one call finds out whether it is back.
"""

from __future__ import annotations

from bisect import insort
from collections import OrderedDict, deque
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from heapq import heappop, heappush
from itertools import count
from math import inf, sqrt

from holon_actors.mesh.balancing.endpoint import Endpoint, HealthOutcome
from holon_actors.mesh.balancing.hash_ring import PoolRing, fraction_of
from holon_actors.mesh.balancing.member import BreakerState, PoolMember
from holon_actors.mesh.balancing.pool import (
    STRATEGIES,
    Pool,
    StrategyName,
    check_strategy,
    draw_by_share,
)
from holon_actors.mesh.balancing.settings import BalancerSettings
from holon_actors.util.random_source import UniformSource

_REDRAWS_MAX = 4
_PINNED_MAX = 10_000  # idempotency keys whose endpoint is remembered
_WEIGHT = 0.1  # of the last call in the usual latency

_DEVIATIONS = 1.9
_CHANCE = 4.0  # standard errors: one healthy endpoint in thirty thousand is that far off


@dataclass(slots=True, eq=False, repr=False)
class Pick:
    """An endpoint that was chosen for one call. Pass the outcome to `Balancer.report`."""

    member: PoolMember
    sent_at: float
    is_probe: bool

    @property
    def endpoint(self) -> Endpoint:
        """Where the call goes."""
        return self.member.endpoint


@dataclass(frozen=True, slots=True)
class EndpointView:
    """An endpoint at a moment. `reason` explains why it gets no calls."""

    endpoint: Endpoint
    breaker: BreakerState
    reason: str
    in_flight: int


class Balancer:
    """Balances the calls of one caller to one service.

    Invariants: a pool lists a member as usable exactly while the member's breaker is closed.
    `_pool` is the first pool with enough usable members.
    """

    # A router may have thousands of balancers. What a choice takes is mostly the time in which the
    # memory brings what it looks at, so that is little.
    __slots__ = (
        "_choose",
        "_compare_at",
        "_due",
        "_due_at",
        "_ejected",
        "_members",
        "_numbers",
        "_pinned",
        "_pool",
        "_pools",
        "_rings",
        "_rng",
        "_settings",
        "_started_at",
        "_usual_s",
    )

    def __init__(
        self,
        strategy: StrategyName = "least-loaded",
        settings: BalancerSettings | None = None,
        *,
        rng: UniformSource,
    ) -> None:
        check_strategy(strategy)
        self._settings = settings or BalancerSettings()
        self._choose = STRATEGIES[strategy]()
        self._rng = rng
        self._members: dict[str, PoolMember] = {}
        self._pools: list[Pool] = []
        self._pool: Pool | None = None  # None: no pool has enough usable members
        self._rings: dict[tuple[int, ...], PoolRing] = {}  # see `_ring`
        self._pinned: OrderedDict[int, str] = OrderedDict()  # instances, by the hash of a key
        self._ejected: list[tuple[float, int, PoolMember]] = []  # a heap by the end of the rest
        self._due: deque[PoolMember] = deque()  # one call each may find out whether they are back
        self._due_at = inf  # when the first ejection ends; -inf while there are due members
        self._numbers = count()
        self._usual_s = 0.0  # that calls take which succeed
        self._started_at: float | None = None
        self._compare_at = 0.0

    # --- what discovery reports ---

    def update(self, added: Iterable[Endpoint], removed: Iterable[str], now: float) -> None:
        """Apply changes: new or changed endpoints, and removed instances. Calls in flight to
        removed instances continue.
        """
        if self._started_at is None:
            self._started_at = now
            self._compare_at = now + self._settings.eject_interval
        # All are new at the start, so none is given less than the others.
        new = now > self._started_at
        for instance in removed:
            self._remove(instance)
        for endpoint in added:
            known = self._members.get(endpoint.instance)
            if known is None:
                self._add(endpoint, now, new=new)
            elif known.endpoint != endpoint:
                self._remove(endpoint.instance)
                self._add(endpoint, known.since, new=now < known.warm_at)  # no second slow start
        self._choose_pool()

    def lose(self, instance: str, now: float) -> None:
        """Open the circuit of an endpoint whose link is down."""
        member = self._members.get(instance)
        if member is not None and member.place >= 0:
            member.breaker.on_outcome(HealthOutcome.UNREACHABLE, now, False, now, self._rng)
            self._follow(member, changed=True)

    def find(self, instance: str) -> None:
        """Use an endpoint again whose link is back up, unless it is ejected for another reason."""
        member = self._members.get(instance)
        if member is not None and member.breaker.reason == HealthOutcome.UNREACHABLE.value:
            member.breaker.close()
            self._follow(member, changed=member.place < 0)

    def _add(self, endpoint: Endpoint, since: float, *, new: bool) -> None:
        pool = self._pool_of(endpoint)
        member = PoolMember(endpoint, pool, self._settings, since, new=new)
        self._members[endpoint.instance] = member
        pool.size += 1
        pool.use(member)
        for rank in self._rings.keys() & (pool.rank, pool.rank[:1]):
            self._rings[rank].add(member)

    def _remove(self, instance: str) -> None:
        member = self._members.pop(instance, None)
        if member is None:
            return
        member.removed = True
        pool = member.pool
        pool.leave_out(member)
        pool.size -= 1
        pool.in_flight -= member.in_flight
        for rank in self._rings.keys() & (pool.rank, pool.rank[:1]):
            self._rings[rank].remove(member)
        if not pool.size:
            self._pools.remove(pool)

    def _pool_of(self, endpoint: Endpoint) -> Pool:
        far = bool(self._settings.zone and endpoint.zone not in ("", self._settings.zone))
        rank = (endpoint.priority, int(far))
        for pool in self._pools:
            if pool.rank == rank:
                return pool
        pool = Pool(rank)
        insort(self._pools, pool, key=lambda each: each.rank)
        return pool

    # --- calls ---

    def pick(
        self,
        now: float,
        hash_key: str | None = None,
        *,
        tried: Collection[str] = (),
        may_probe: bool = True,
    ) -> Pick | None:
        """Choose an endpoint, or return None if no endpoint is known.

        `tried` holds the instances that already got this call; others are preferred. A call that
        must not be lost has `may_probe=False`, and is never the trial call to a failed endpoint.
        Use `pick_check` for such calls.
        """
        if now >= self._due_at:
            self._wake(now)
            avoided = tried if hash_key is None else {*tried, *self._due_without(hash_key)}
            probe = self._probe(now, avoided, may_probe=may_probe)
            if probe is not None:
                return probe
        pool = self._pool
        if pool is None:
            if hash_key is not None and (usable := self.pick_except(now, hash_key, tried)):
                return usable
            member = self._any(now, hash_key, tried)
            if member is None:
                return None
        elif hash_key is not None:
            member = self._owner(pool, now, hash_key, tried)
        elif tried:
            member = self._untried(pool, now, tried)
        else:
            member = self._choose(pool, now, self._rng)
        return self._picked(member, now, is_probe=False)

    def pick_pinned(
        self, now: float, key: str, hash_key: str | None, *, tried: Collection[str], may_probe: bool
    ) -> Pick | None:
        """Like `pick`, for a call with an idempotency key: choose the endpoint that had the key
        last, or else its first healthy one. Load, zone and slow start do not count, because they
        differ between routers. Without `may_probe`, a key also stays where its calls time out.
        """
        self._wake(now)
        member = self._members.get(self._pinned.pop(hash(key), ""))
        has_failed = (
            member is not None and member.breaker.state == "open" and not _is_healthy(member)
        )
        if member is None or member.endpoint.instance in tried or (has_failed and may_probe):
            place = key if hash_key is None else hash_key
            healthy = (
                each
                for each in self._owners(place, tried)
                if _is_healthy(each)
                or (each.breaker.state == "due" and (may_probe or each.breaker.is_alive))
            )
            member = next(healthy, None) or self._any(now, place, tried)
            if member is None:
                return None
        self._pinned[hash(key)] = member.endpoint.instance
        if len(self._pinned) > _PINNED_MAX:
            self._pinned.popitem(last=False)
        is_probe = member.breaker.state == "due"
        if is_probe:
            self._due.remove(member)
            member.breaker.start_probe()
        return self._picked(member, now, is_probe=is_probe)

    def pinned_to(self, key: str) -> str | None:
        """Return the instance that had an idempotency key last."""
        return self._pinned.get(hash(key))

    def pick_except(
        self, now: float, hash_key: str | None, avoided: Collection[str]
    ) -> Pick | None:
        """Choose a usable endpoint that is not among the instances `avoided`, also if it has a
        lower priority or is in another zone. Returns None if there is none.
        """
        for pool in self._pools:
            if any(each.endpoint.instance not in avoided for each in pool.usable):
                if hash_key is None:
                    member = self._untried(pool, now, avoided)
                else:
                    member = self._owner(pool, now, hash_key, avoided)
                return self._picked(member, now, is_probe=False)
        return None

    def pick_probe(self, now: float, tried: Collection[str] = ()) -> Pick | None:
        """Return an endpoint that is due for a trial call, or None. That call shows whether the
        endpoint has recovered.
        """
        self._wake(now)
        return self._probe(now, tried, may_probe=True)

    def _probe(self, now: float, tried: Collection[str], *, may_probe: bool) -> Pick | None:
        due = self._next_due(tried, may_probe=may_probe)
        if due is None:
            return None
        due.breaker.start_probe()
        return self._picked(due, now, is_probe=True)

    def pick_check(self, now: float) -> Pick | None:
        """Return an endpoint that is due for a trial call, or None. Check the endpoint's health,
        and pass the result to `report_health`: after that, a call that must not be lost may go
        there.
        """
        self._wake(now)
        for _ in range(len(self._due)):
            member = self._next_due((), may_probe=True)
            if member is not None and not member.breaker.is_alive:
                member.breaker.start_probe()
                return self._picked(member, now, is_probe=True)
            if member is not None:
                self._put_due(member)
        return None

    def report_health(self, pick: Pick, now: float, *, is_alive: bool) -> None:
        """Record the result of a health check. A healthy endpoint may get one call. Its circuit
        closes only when that call succeeds, because a broken endpoint may still pass health checks.
        """
        if is_alive:
            pick.member.breaker.is_alive = True
        self.report(pick, HealthOutcome.IGNORED if is_alive else HealthOutcome.FAILED, now)

    def report(
        self,
        pick: Pick,
        outcome: HealthOutcome,
        now: float,
        latency_s: float | None = None,
        *,
        pause_s: float = 0.0,
    ) -> None:
        """Record the outcome of a call. Call this once for each pick, even for a cancelled call.
        Pass `latency_s` for a stream, which may be long without being slow. `pause_s` is the
        backoff that an overloaded endpoint requested.
        """
        member = pick.member
        member.in_flight -= 1
        if member.removed:
            return
        member.pool.in_flight -= 1
        if outcome is not HealthOutcome.IGNORED:
            took_s = now - pick.sent_at if latency_s is None else latency_s
            self._learn(member, outcome, took_s, now)
        breaker = member.breaker
        if outcome is HealthOutcome.SUCCEEDED and member.place >= 0:
            breaker.failures = 0  # the common case
        else:
            before = breaker.state
            breaker.on_outcome(
                outcome, pick.sent_at, pick.is_probe, now, self._rng, pause_s=pause_s
            )
            self._follow(member, before != breaker.state)
        if now >= self._compare_at:
            self._compare(now)

    @staticmethod
    def _picked(member: PoolMember, now: float, *, is_probe: bool) -> Pick:
        member.in_flight += 1
        member.pool.in_flight += 1
        return Pick(member, now, is_probe)

    def _learn(
        self, member: PoolMember, outcome: HealthOutcome, latency_s: float, now: float
    ) -> None:
        has_result = outcome is HealthOutcome.SUCCEEDED
        if has_result:
            member.calls += 1
            self._usual_s += _WEIGHT * (latency_s - self._usual_s) if self._usual_s else latency_s
        elif outcome in (HealthOutcome.CANCELLED, HealthOutcome.REJECTED):  # no reason to eject it
            latency_s = max(latency_s, self._usual_s)
        else:
            # An endpoint that fails at once would look like the fastest.
            erred = outcome is HealthOutcome.ERRED
            latency_s = max(latency_s, self._usual_s if erred else self._settings.refusal_cost)
            member.calls += 1
            member.failed += outcome is not HealthOutcome.REFUSED
        member.observe(latency_s, now, has_result=has_result)

    def _follow(self, member: PoolMember, changed: bool) -> None:
        """Do what the breaker's new state asks for."""
        state = member.breaker.state
        if state == "closed":
            if changed:
                member.forget_latency()  # what failed calls counted as
            member.pool.use(member)
        elif changed:
            member.pool.leave_out(member)
            if state == "due":
                self._put_due(member)
            elif state == "open":
                until = member.breaker.until
                heappush(self._ejected, (until, next(self._numbers), member))
                self._due_at = min(self._due_at, until)
        self._choose_pool()

    def _put_due(self, member: PoolMember) -> None:
        self._due.append(member)
        self._due_at = -inf

    def _wake(self, now: float) -> None:
        while self._ejected and self._ejected[0][0] <= now:
            until, _, member = heappop(self._ejected)
            breaker = member.breaker
            if breaker.state == "open" and breaker.until == until:
                breaker.wake()
                self._put_due(member)

    def _next_due(self, tried: Collection[str], *, may_probe: bool) -> PoolMember | None:
        """Take a member from those that a single call may go to."""
        member: PoolMember | None = None
        for _ in range(len(self._due)):
            member = self._due.popleft()
            if member.removed or member.breaker.state != "due":
                continue  # it has come back by itself
            if member.endpoint.instance not in tried and (may_probe or member.breaker.is_alive):
                break
            self._due.append(member)
        else:
            member = None
        if not self._due:
            self._due_at = self._ejected[0][0] if self._ejected else inf
        return member

    def _choose_pool(self) -> None:
        """Find the pool that gets the calls. To be called after each change of members."""
        for pool in self._pools:
            usable = len(pool.usable)
            if usable and usable >= pool.size * self._settings.panic_share:
                self._pool = pool
                return
        self._pool = None

    def _untried(self, pool: Pool, now: float, tried: Collection[str]) -> PoolMember:
        """Return a member that a call has not been to, if there is one."""
        for _ in range(1 + _REDRAWS_MAX):
            member = self._choose(pool, now, self._rng)
            if member.endpoint.instance not in tried:
                return member
        others = [each for each in pool.usable if each.endpoint.instance not in tried]
        return draw_by_share(others, now, self._rng) if others else member

    def _any(self, now: float, key: str | None, tried: Collection[str]) -> PoolMember | None:
        """Return an endpoint, healthy or not."""
        if not self._members:
            return None
        if all(instance in tried for instance in self._members):
            tried = ()
        if key is not None:
            return next(self._owners(key, tried))
        members = [each for name, each in self._members.items() if name not in tried]
        return draw_by_share(members, now, self._rng)

    def _ring(self, rank: tuple[int, ...]) -> PoolRing:
        """Return the ring of the pools whose rank starts like that."""
        if rank not in self._rings:
            self._rings[rank] = PoolRing(
                each for each in self._members.values() if each.pool.rank[: len(rank)] == rank
            )
        return self._rings[rank]

    def _owners(self, key: str, tried: Collection[str]) -> Iterator[PoolMember]:
        """Yield the untried members in an order for the key that is the same in every zone."""
        for pool in self._pools:
            for member in self._ring(pool.rank[:1]).walk_all(key):
                if member.endpoint.instance not in tried:
                    yield member

    def _owner(self, pool: Pool, now: float, key: str, tried: Collection[str]) -> PoolMember:
        """Return the member that a key belongs to, or another one if it is full or ejected. A new
        member takes over its keys one by one.
        """
        is_even = pool.is_even(now)
        shares = len(pool.usable) if is_even else sum(each.share(now) for each in pool.usable)
        most = self._settings.load_factor * (pool.in_flight + 1) / (shares or 1.0)
        own = None
        for member in self._ring(pool.rank).walk_all(key, () if is_even else _cold(pool, now, key)):
            if member.place >= 0 and member.endpoint.instance not in tried:
                own = own or member
                has_capacity = member.in_flight < (most if is_even else most * member.share(now))
                if has_capacity and member.may_relieve(own):
                    return member
        return own or min(pool.usable, key=lambda member: member.in_flight)

    def _due_without(self, key: str) -> Iterator[str]:
        """Yield the due instances that a key does not belong to, so its calls are no trial calls
        for them. A pool that is not in use needs any call to recover.
        """
        for member in self._due:
            is_used = not member.removed and self._pool in (None, member.pool)
            if is_used and next(self._ring(member.pool.rank).walk(key)) is not member:
                yield member.endpoint.instance

    def endpoints(self) -> Iterator[EndpointView]:
        """Yield the state of each endpoint, for display."""
        for member in self._members.values():
            breaker = member.breaker
            reason = "" if breaker.state == "closed" else breaker.reason
            yield EndpointView(member.endpoint, breaker.state, reason, member.in_flight)

    # --- outliers ---

    def _compare(self, now: float) -> None:
        settings = self._settings
        self._compare_at = now + settings.eject_interval
        members = self._members.values()
        # An endpoint that has come back a moment ago has had no healthy interval yet.
        judged = [member for member in members if member.calls >= settings.eject_calls_min]
        outliers = find_outliers(members, settings)
        for member in outliers:
            member.ejections += 1
            member.breaker.eject(settings.eject_time * member.ejections, "outlier", now, self._rng)
            self._follow(member, changed=True)
        for member in judged:
            if member.place >= 0 and member.ejections:
                member.ejections -= 1


def _cold(pool: Pool, now: float, key: str) -> set[PoolMember]:
    """Return the members that are too new for a key. The oldest one never is."""
    least = fraction_of(key) * max(member.warmth(now) for member in pool.usable)
    return {member for member in pool.usable if member.warmth(now) < least}


def _is_healthy(member: PoolMember) -> bool:
    return member.place >= 0 or member.breaker.reason == "overloaded"


def find_outliers(members: Collection[PoolMember], settings: BalancerSettings) -> list[PoolMember]:
    """Return the members to eject, the worst first, and start a new interval.

    An endpoint is an outlier if its success rate is below the mean by 1.9 standard deviations,
    which is the rule of Envoy and gRPC, and by more than chance explains: flows may raise errors of
    their own everywhere, and one endpoint of ten always has the most. Only endpoints with enough
    calls are compared, and only if there are enough of them. At most a tenth of all endpoints is
    ejected at a time, rounded down; one may always be.
    """
    rates = {
        member: 1 - member.failed / member.calls
        for member in members
        if member.calls >= settings.eject_calls_min
    }
    worst = _worst(rates) if len(rates) >= settings.eject_endpoints_min else []
    for member in members:
        member.calls = member.failed = 0
    out = sum(member.breaker.reason == "outlier" and member.place < 0 for member in members)
    allowed = max(1, int(len(members) * settings.eject_share_max)) - out
    return worst[: max(0, allowed)]


def _worst(rates: dict[PoolMember, float]) -> list[PoolMember]:
    """Return the members whose success rate is far below that of the others."""
    mean = sum(rates.values()) / len(rates)
    deviation = sqrt(sum((rate - mean) ** 2 for rate in rates.values()) / len(rates))

    def is_outlier(member: PoolMember) -> bool:
        by_chance = sqrt(max(0.0, mean * (1 - mean)) / member.calls)
        return mean - rates[member] > max(_DEVIATIONS * deviation, _CHANCE * by_chance)

    return sorted(filter(is_outlier, rates), key=rates.__getitem__)
