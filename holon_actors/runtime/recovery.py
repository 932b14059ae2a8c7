"""Decides if and when a failed execution runs again. Takes time and randomness as arguments.

- A retry counts against the budget when it is decided, before its delay.
- With an empty budget the execution fails at once with the last error; it does not wait.
- Only the outermost execution is retried, see `nesting.py`.
- Errors that would recur are not retried: wrong input, a value that cannot be pickled, a limit that
  is too low. Neither are cancellations and the timeout that the caller has set.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal, cast

from holon_actors.flows import FlowInputError
from holon_actors.flows.durations import Duration, seconds_of
from holon_actors.flows.retrying import asked_backoff, check_retry_on, is_covered
from holon_actors.runtime import errors
from holon_actors.typed_values.setting_checks import (
    check_integer,
    check_number,
    invalid_setting,
    require,
)
from holon_actors.typed_values.units import to_seconds
from holon_actors.util.backoff import GROWTHS, backoff_s
from holon_actors.util.random_source import UniformSource
from holon_actors.util.wire_names import wire_named

_FAILS_AGAIN = (
    errors.CpuTimeExceeded,
    errors.EngineClosed,
    errors.FlowExited,
    FlowInputError,
    errors.MemoryLimitExceeded,
    errors.NotPicklable,
    errors.WrongIsolation,
)


@wire_named("holon_actors.runtime.recovery.RetryBudget")
@dataclass(frozen=True, kw_only=True)
class RetryBudget:
    """A limit on the retries that an engine may add to its load.

    Within the duration `window`, the engine allows `ratio` retries for each started execution, and
    `per_second` retries per second in addition, so that an engine with few executions can retry
    too. Higher values put more load on a downstream service while that service is failing.
    """

    ratio: float = 0.2
    per_second: float = 10.0
    window: Duration = 10.0

    def __post_init__(self) -> None:
        object.__setattr__(self, "window", to_seconds("RetryBudget(window)", self.window))
        for name in ("ratio", "per_second", "window"):
            check_number(f"RetryBudget({name})", getattr(self, name))
        for name in ("ratio", "per_second"):
            value = getattr(self, name)
            require(f"RetryBudget({name})", value, value >= 0, "a number of at least 0")
        require(
            "RetryBudget(window)", self.window, self._window_s > 0, "a number of seconds above 0"
        )

    @property
    def _window_s(self) -> float:
        return cast("float", self.window)


@wire_named("holon_actors.runtime.recovery.ErrorRecovery")
@dataclass(frozen=True)
class ErrorRecovery:
    """The settings with which an engine retries failed flows, each at most `max_retries` times.
    Pass them as `Engine(error_recovery=...)`.

    - `delay`: the time before the first retry. With `backoff` "exponential" the delay doubles
      each time, with "linear" it grows by `delay`, and with "constant" it stays the same;
      `max_delay` is its limit.
    - `jitter`: wait a random part of the delay (full jitter), so that executions that failed
      together do not retry together.
    - `retry_on`: an exception class, a tuple of classes, or a function of the error that returns
      True for a retry. Of the classes, only those of rejections cover a `Rejected`. A
      `flows.RetryAfter` is retried after its own delay, whatever these options say.
    - `budget`: the limit for the retries of the whole engine; None for no limit.
    - `max_crashes`: a flow is not retried once this many worker processes have died while running
      it.

    `delay` and `max_delay` take seconds, a string such as "1s", or a `timedelta`, and hold seconds.
    Raises `ConfigError` if a value is out of range.
    """

    max_retries: int = 3
    backoff: Literal["exponential", "linear", "constant"] = "exponential"
    delay: Duration = 0.1
    max_delay: Duration = 30.0
    jitter: bool = True
    retry_on: (
        type[BaseException] | tuple[type[BaseException], ...] | Callable[[BaseException], bool]
    ) = Exception
    budget: RetryBudget | None = field(default_factory=RetryBudget)
    max_crashes: int = 2

    def __post_init__(self) -> None:
        check_integer("ErrorRecovery(max_retries)", self.max_retries, 0)
        check_integer("ErrorRecovery(max_crashes)", self.max_crashes, 1)
        delay_s = seconds_of("ErrorRecovery(delay)", self.delay, zero=True)
        max_delay_s = to_seconds("ErrorRecovery(max_delay)", self.max_delay)
        check_number("ErrorRecovery(max_delay)", max_delay_s)
        if self.backoff not in GROWTHS:
            expected = f"one of {', '.join(GROWTHS)}"
            raise invalid_setting("ErrorRecovery(backoff)", self.backoff, expected)
        if not max_delay_s >= delay_s:
            expected = f"at least delay={self.delay!r}"
            raise invalid_setting("ErrorRecovery(max_delay)", self.max_delay, expected)
        if self.retry_on != ():  # an empty tuple is valid, and retries only a `RetryAfter`
            check_retry_on("ErrorRecovery(retry_on)", self.retry_on, BaseException)
        object.__setattr__(self, "delay", delay_s)
        object.__setattr__(self, "max_delay", max_delay_s)

    def next_delay(self, attempt: int, rng: UniformSource) -> float:
        """Return the seconds to wait before retry number `attempt` (from 1)."""
        delay_s = cast("float", self.delay)
        max_delay_s = cast("float", self.max_delay)
        wait_s = backoff_s(attempt, delay_s, max_delay_s, self.backoff)
        return wait_s * rng.random() if self.jitter else wait_s

    def covers(self, error: BaseException, attempts: int, crashes: int) -> bool:
        """Return True if an execution may be retried after `attempts` attempts, the last of which
        raised `error`. `crashes` is the number of worker processes that have died while running the
        execution.

        The caller also has to check the budget.
        """
        if attempts > self.max_retries or isinstance(error, _FAILS_AGAIN):
            return False
        if not isinstance(error, Exception):  # cancellations and interrupts are final
            return False
        if isinstance(error, errors.WorkerCrashed) and crashes >= self.max_crashes:
            return False
        return asked_backoff(error) is not None or is_covered(error, self.retry_on)


class RetryLedger:
    """The starts and retries within the budget's window, counted in ten parts.

    Invariant: at any time, the retries in the window are within the budget for its starts.
    """

    __slots__ = ("_budget", "_part_s", "_parts", "_retries", "_starts", "_window_s")

    def __init__(self, budget: RetryBudget) -> None:
        self._budget = budget
        self._window_s = budget._window_s
        self._part_s = self._window_s / 10
        self._parts: deque[list[int]] = deque()  # [number of the part, starts, retries]
        self._starts = 0
        self._retries = 0

    def note_start(self, now: float) -> None:
        """Count an execution that starts for the first time."""
        self._part(now)[1] += 1
        self._starts += 1

    def take(self, now: float) -> bool:
        """Count a retry and return True, if the budget allows one more."""
        part = self._part(now)
        allowed = self._starts * self._budget.ratio + self._budget.per_second * self._window_s
        if self._retries + 1 > allowed:
            return False
        part[2] += 1
        self._retries += 1
        return True

    def _part(self, now: float) -> list[int]:
        """Return the part of the window that contains `now`, and drop the parts that have
        expired.
        """
        number = int(now / self._part_s)
        parts = self._parts
        while parts and parts[0][0] <= number - 10:
            _, starts, retries = parts.popleft()
            self._starts -= starts
            self._retries -= retries
        if not parts or parts[-1][0] != number:
            parts.append([number, 0, 0])
        return parts[-1]
