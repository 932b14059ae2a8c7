"""The rules of queues, checked against what clients and steps observe. It reads no stored row.

A fault can delay a step for any time, so the rules about times hold only without faults.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from itertools import permutations
from math import inf
from typing import NamedTuple

from holon_actors.flows.durations import parse_rate

_JITTER_S = 0.05  # between the commit of a step's start and its code
_SUSPENDS_WITHIN_S = 1.0


class Deploy(NamedTuple):
    """The limits from some time on."""

    at: float
    places: int | None
    rate: str | None
    is_serial: bool  # the limit of the step lets one run at a time


@dataclass
class Submit:
    """A call of `submit`."""

    token: str  # in its input
    key: str | None
    priority: int
    if_queued: str | None
    delay_s: float
    due: float | None  # instead of a delay
    called: float
    returned: float = inf

    def is_due_before(self, other: Submit) -> bool:
        is_earlier = self.returned <= other.called
        if self.due is not None and self.due == other.due:
            return is_earlier
        latest = max(self.due or 0, self.returned + self.delay_s)
        margin_s = _JITTER_S if self.due or self.delay_s or other.due else 0
        return is_earlier and latest + margin_s <= other.earliest

    @property
    def earliest(self) -> float:
        return max(self.due or 0, self.called + self.delay_s)


@dataclass
class Job:
    """A job, with its descendants."""

    submits: list[Submit] = field(default_factory=list)  # those that have returned it
    token: str | None = None  # of the input with which it has run
    began: float = inf  # its first step
    ended: float = inf  # its last step, or its first failure
    starts_with_step: bool = False  # and not with a wait or a child, which no step observes
    starts_at_limit: bool = False  # that step is the one with the limit
    cancelled: float = inf


class QueueModel:
    """Collects observations, and checks them at the end."""

    def __init__(self, *, has_faults: bool) -> None:
        self.has_faults = has_faults
        self.jobs: dict[str, Job] = defaultdict(Job)
        self.deploys: list[Deploy] = []
        self.suspensions: list[tuple[float, float]] = []
        self.charges: Counter[str] = Counter()  # the runs of a step with idempotent=False, by job
        self.forces: Counter[str] = Counter()

    def check(self) -> None:
        for name in self.charges:
            assert self.charges[name] <= 1 + self.forces[name], f"{name} charges twice"
        queues = defaultdict(dict)
        for name, job in self.jobs.items():
            assert min(job.began, job.cancelled) < inf, f"{name} has never run"
            if job.submits and job.submits[0].key is not None:
                queues[job.submits[0].key][name] = job
            if job.starts_with_step and not self.has_faults:
                self._check_start(name, job)
        for key, jobs in queues.items():
            self._check_order(jobs)
            self._check_places(jobs)
            if not self.has_faults:
                self._check_rate(key, jobs)
                self._check_uniqueness(jobs)

    def _deploys_during(self, start: float, end: float) -> list[Deploy]:
        first = max(at for at, each in enumerate(self.deploys) if each.at <= start)
        return [each for each in self.deploys[first:] if each.at <= end]

    def _check_start(self, name: str, job: Job) -> None:
        for start, end in self.suspensions:
            is_suspended = start + _SUSPENDS_WITHIN_S + _JITTER_S < job.began < end
            assert not is_suspended, f"{name} starts while its flow is suspended"
        assert job.began >= min(each.earliest for each in job.submits) - 1e-3, f"{name} is early"
        (used,) = (each for each in job.submits if each.token == job.token)
        for each in job.submits:
            assert each.called <= job.began, f"{each.token} is lost, as {name} had started"
            is_later = each.if_queued == "replace" and each.called >= used.returned
            assert not is_later, f"{name} ignores the input of {each.token}"

    def _check_order(self, jobs: dict[str, Job]) -> None:
        plain = [(name, job) for name, job in jobs.items() if not job.submits[0].if_queued]
        for (first, ahead), (second, behind) in permutations(plain, 2):
            one, other = ahead.submits[0], behind.submits[0]
            if one.priority < other.priority or not one.is_due_before(other):
                continue
            if self.has_faults and one.delay_s:  # a client that is unsure of the time adds to it
                continue
            meet = ahead.starts_at_limit and behind.starts_at_limit and not self.has_faults
            deploys = self._deploys_during(one.called, behind.began)
            if all(d.places == 1 for d in deploys) or (meet and all(d.is_serial for d in deploys)):
                is_in_order = min(ahead.began, ahead.cancelled) <= behind.began
                assert is_in_order, f"{second} overtakes {first}"

    def _check_places(self, jobs: dict[str, Job]) -> None:
        for job in (each for each in jobs.values() if each.began < each.cancelled):
            deploys = self._deploys_during(min(each.called for each in job.submits), job.began)
            now = [n for n, j in jobs.items() if j.began <= job.began < min(j.ended, j.cancelled)]
            assert len(now) <= max(d.places or inf for d in deploys), f"{now} exceed the places"

    def _check_rate(self, key: str, jobs: dict[str, Job]) -> None:
        paced_until: dict[Deploy, float] = defaultdict(float)
        starts = [(j.began, j.submits[0].called) for j in jobs.values() if j.starts_with_step]
        for at, called in sorted(starts):
            *earlier, deploy = self._deploys_during(called, at)
            # A job that waits for the limit of a step has passed the rate of its time.
            if deploy.rate is not None and all(each.rate == deploy.rate for each in earlier):
                rate = parse_rate(deploy.rate)
                is_allowed = paced_until[deploy] - rate.burst_s <= at + _JITTER_S
                assert is_allowed, f"{key} exceeds its rate at {at:.2f} s"
                paced_until[deploy] = max(paced_until[deploy], at) + rate.distance_s

    def _check_uniqueness(self, jobs: dict[str, Job]) -> None:
        unique = [n for n, job in jobs.items() if job.submits[0].if_queued and job.starts_with_step]
        for pair in permutations(unique, 2):
            since = max(jobs[name].submits[0].returned for name in pair)
            until = min(min(jobs[name].began, jobs[name].cancelled) for name in pair)
            assert until <= since + _JITTER_S, f"{pair} are queued together"
