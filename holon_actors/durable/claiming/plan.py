"""Decides how many jobs an engine claims from each queue, and when. No I/O, and no clock.

`plan_claims` shares an engine's free slots among *heads*, which are the next jobs of one queue
with one priority. A higher priority is served first, and the heads of one priority take turns. A
head that gets too few slots may get *reservations*, which wait in line for the next free slots.

The rest keeps a fleet of engines from doing the same work. In a `Rotation`, only one engine at a
time is *on duty* to react at once to notifications and timers. An engine that keeps losing claims
to others raises its *spread*: it reads further into the queue, and takes its own share first. In
a backlog it takes the jobs of others only when its own share is empty.

To *claim* a job is to become its owner. An engine has one *slot* for each step that may run at
once. The jobs with the same flow and key form a *queue*, and all jobs without a key share one. The
*fleet* is all engines of a store.

Each time that a queue is served, it starts one job. Above about 250 jobs a second, it starts a
*quantum* of up to ten. A rotation needs four or more engines with the same flows, which then react
up to 30 ms apart.
"""

from collections import Counter, deque
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from itertools import groupby
from typing import NamedTuple

# The slots that the jobs of an engine use or wait for, by their priority and their queue.
Load = Mapping[tuple[int, Hashable], int]

QUANTUM_MAX = 10  # The most quick jobs that one key starts at a time: see `ClaimRate`.
SMALL_FLEET = 3  # With up to this many engines, it is cheap that each looks at everything.
IDLE_POLL_S = 0.9  # This is below the second within which a suspension has to take effect.

_ROTATION_S = 0.03  # The longest duty of one engine. It is longer than a claim takes.
_RESERVATIONS_MAX = 64  # One plan makes at most this many reservations.
# Jobs count as quick if `_QUICK_JOBS` have finished within `_QUICK_S`, and the engine has at least
# `_QUICK_FREE_MIN` free slots.
_QUICK_JOBS = 128
_QUICK_S = 0.5
_QUICK_FREE_MIN = 32


class QueueHead(NamedTuple):
    """The next jobs of one queue that have one priority."""

    priority: int
    waiting_since: float  # when the queue was last served, or else when its first job was due
    queue: Hashable  # None for the jobs without a key
    jobs: int  # An upper bound for the number of its jobs.


class ClaimPlan(NamedTuple):
    """What to do with the jobs of each head."""

    claims: Counter[QueueHead]  # The jobs that get a free slot now.
    reservations: Counter[QueueHead]  # The jobs that wait in line for a freed slot.


class ClaimRate:
    """Detects whether jobs are so quick that claiming them costs as much as running them. An engine
    then claims them in batches, for which no job waits noticeably longer.
    """

    def __init__(self) -> None:
        # The time and the number of claimed jobs, for each recent poll that has claimed any.
        self._recent: deque[tuple[float, int]] = deque(maxlen=_QUICK_JOBS)

    def note(self, now: float, jobs: int) -> None:
        """Note the claims of one poll."""
        if jobs:
            self._recent.append((now, jobs))

    def are_quick(self, now: float, *, free: int, slots: int) -> bool:
        """Return whether many of the recently claimed jobs have left their slots."""
        while self._recent and not 0 <= now - self._recent[0][0] < _QUICK_S:
            self._recent.popleft()
        finished = sum(jobs for _, jobs in self._recent) - (slots - free)
        return free >= _QUICK_FREE_MIN and finished >= _QUICK_JOBS


class Rotation:
    """Puts one of some engines on duty at a time, by the store's clock. That one handles a
    notification or a timer at once. The others follow one by one, in case it is full or dead.
    """

    def __init__(self, engine: str) -> None:
        self.engines: Sequence[str] = ()
        self._engine = engine
        self._on_duty_at = 0.0  # When `take_duty` last returned True.

    @property
    def _duty_s(self) -> float:
        """The length of one engine's duty. It is shortened if a round of all engines would take a
        little longer than a whole number of idle polls, as that would cost one more poll.
        """
        polls = max(round(len(self.engines) * _ROTATION_S / IDLE_POLL_S), 1)
        return min(polls * IDLE_POLL_S / (len(self.engines) or 1), _ROTATION_S)

    def wait_s(self, now: float) -> float:
        """Return the time until this engine is on duty."""
        engines = self.engines
        if len(engines) <= SMALL_FLEET or self._engine not in engines:
            return 0.0
        duty_s = self._duty_s
        return (engines.index(self._engine) - int(now / duty_s)) % len(engines) * duty_s

    def take_duty(self, now: float) -> bool:
        """Return whether a poll does the work that only one engine has to do. It does while this
        engine is on duty, and if the engine has not done so for a whole round.
        """
        round_s = (len(self.engines) + 1) * self._duty_s
        if self.wait_s(now) and 0 <= now - self._on_duty_at < round_s:
            return False
        self._on_duty_at = now
        return True


def next_spread(spread: float, tried: int, lost: int, engines: int) -> float:
    """Return how many rows of a queue to read for each free slot. It grows while other engines take
    the jobs that this one has chosen, and returns to 1, the strict order, while they do not.
    """
    if lost:
        return min(spread * 4, engines)
    decay = 0.95 if tried else 1
    return max(spread * decay, 1.0)


def next_quantum(admissions: Sequence[tuple[int, bool]]) -> int:
    """Return the number of quick jobs to expect of a key, so that short queues fill a batch too.
    `admissions` has the jobs that each queue gave, and whether it could have given more.
    """
    jobs = 0
    for admitted, has_more in admissions:
        jobs += QUANTUM_MAX if has_more else min(admitted, QUANTUM_MAX)
    return max(round(jobs / len(admissions)), 1)


def own_share[T](
    jobs: Sequence[T], number_of: Callable[[T], int], engine: int, engines: int
) -> list[T]:
    """Return those of the first jobs of a queue that no other engine prefers."""
    return [job for job in jobs if number_of(job) % engines == engine]


def own_share_first[T](
    jobs: Sequence[T], number_of: Callable[[T], int], engine: int, engines: int
) -> list[T]:
    """Order the first jobs of a queue so that engines which read them at once claim different ones.
    The share of a slow engine collects at the front, and then the others take it.
    """
    return sorted(jobs, key=lambda job: (number_of(job) - engine) % engines)


def plan_claims(
    heads: Iterable[QueueHead], load: Load, *, free: int, slots: int, quantum: int | None = None
) -> ClaimPlan:
    """Share the `free` slots of an engine's `slots` among heads.

    Heads are served by priority, and then in turn. With a `quantum`, a head gets at least that
    many jobs. Jobs that are left over get reservations if they outrank steps that the engine has.
    """
    plan = ClaimPlan(Counter(), Counter())
    ranked = sorted(heads, key=lambda head: (-head.priority, head.waiting_since))
    for _, equals in groupby(ranked, key=lambda head: head.priority):
        waiting = list(equals)
        while waiting and free > 0:
            share = max(free // len(waiting), quantum or 1)
            for head in waiting:
                taken = min(share, free, head.jobs - plan.claims[head])
                plan.claims[head] += taken
                free -= taken
            waiting = [head for head in waiting if plan.claims[head] < head.jobs]

    planned = Counter(load)
    planned.update({(head.priority, head.queue): jobs for head, jobs in plan.claims.items()})
    # Quick jobs free their slots soon anyway, so they need no reservations.
    reservations_left = 0 if quantum else _RESERVATIONS_MAX
    for head in ranked[:_RESERVATIONS_MAX]:
        left = min(head.jobs - plan.claims[head], reservations_left)
        if left > 0:
            reserved = min(left, slots_due(planned, head.priority, head.queue, slots))
            plan.reservations[head] = reserved
            planned[head.priority, head.queue] += reserved
            reservations_left -= reserved
    return ClaimPlan(+plan.claims, +plan.reservations)


def slots_due(load: Load, priority: int, queue: Hashable, slots: int) -> int:
    """Return how many more slots a queue should have than it uses, if steps were served by
    priority, and queues in turn.
    """
    ahead = sum(used for (level, _), used in load.items() if level >= priority)
    if ahead < slots:
        return slots - ahead
    # The engine is full at this priority. A queue is due one slot if another one has at least two
    # more.
    largest = max((used for (level, _), used in load.items() if level == priority), default=0)
    is_behind = largest > load.get((priority, queue), 0) + 1
    return int(is_behind and ahead - largest < slots)
