"""Counts the calls of each flow, and how long they took."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import accumulate
from operator import add

from holon_actors.serving.call import Code
from holon_actors.util.wire_names import wire_named

# The upper bounds of the latency buckets. One more bucket counts all slower calls.
BOUNDS_S = tuple(base * 10.0**power for power in range(-4, 2) for base in (1.0, 2.5, 5.0))


@wire_named("holon_actors.serving.statistics.FlowStatistics")
@dataclass(slots=True)
class FlowStatistics:
    """The call statistics of one flow. Counts of finished calls never decrease."""

    calls: Counter[Code] = field(default_factory=Counter)  # by outcome
    latencies: list[int] = field(default_factory=lambda: [0] * (len(BOUNDS_S) + 1))
    seconds: float = 0.0  # of all calls together
    in_flight: int = 0

    @classmethod
    def total(cls, parts: Iterable[FlowStatistics]) -> FlowStatistics:
        """Return the sum of several statistics."""
        total = cls()
        for part in parts:
            total.calls += part.calls
            total.latencies = list(map(add, total.latencies, part.latencies))
            total.seconds += part.seconds
            total.in_flight += part.in_flight
        return total

    def count(self, code: Code, seconds: float, calls: int = 1) -> None:
        """Count finished calls, each of which took `seconds`."""
        self.calls[code] += calls
        self.latencies[bisect_left(BOUNDS_S, seconds)] += calls
        self.seconds += seconds * calls

    def percentile(self, percent: float) -> float:
        """Return a latency percentile in seconds, as the upper bound of its histogram bucket, or
        0.0 if there were no calls.
        """
        total = sum(self.latencies)
        for number, reached in enumerate(accumulate(self.latencies)):
            if total and reached >= total * percent / 100:
                return BOUNDS_S[min(number, len(BOUNDS_S) - 1)]
        return 0.0
