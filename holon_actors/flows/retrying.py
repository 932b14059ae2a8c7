"""What all code that retries a flow shares: `RetryAfter`, `retry_on`, and the numbers of attempts.

A *layer* is one place that retries, such as a `retry` combinator or an engine. Layers can be
nested. When the innermost one has no attempt left for a `RetryAfter`, it *gives up*: it marks the
error, so that the outer layers treat it as an ordinary error and do not wait again.
"""

import inspect
import math
import os
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar, copy_context
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import count
from typing import Any, NamedTuple, get_origin

from holon_actors.errors import HolonError, is_retried
from holon_actors.flows.durations import Duration, seconds_of
from holon_actors.flows.errors import add_note, is_final
from holon_actors.flows.job_output import current_retries
from holon_actors.flows.running import earlier_attempts
from holon_actors.typed_values.setting_checks import require
from holon_actors.util.annotations import signature_of
from holon_actors.util.wire_names import wire_named

RetryOn = type[Exception] | tuple[type[Exception], ...] | Callable[[Exception], bool]

WAIT_MAX_S = 100 * 365.25 * 86_400  # the timers of the operating system overflow at 292 years
# This attribute of an error is True once a layer has given up. Its name has no leading underscore,
# so it is stored with the error and sent to other nodes.
_GIVEN_UP = "holon_given_up"
# This attribute holds the layer that has given up. In a copy of the error it matches no layer.
_GIVEN_UP_BY = "_holon_given_up_by"

# The numbering of the nearest `retry` around the running code that has another `retry` within it.
_outer_numbers: ContextVar[AttemptNumbers | None] = ContextVar("holon_outer_retry", default=None)
_calls = count()


class AttemptNumbers:
    """Numbers the attempts of one call of a `retry`, for `current_call().attempt` and `emit`.

    It sets `earlier_attempts` and `current_retries` until `close`. If retries are nested, the next
    attempt of the outer one continues after the highest number that an inner one has used.
    """

    def __init__(self, *, has_inner_retry: bool = False) -> None:
        self._outer = _outer_numbers.get()
        self._highest = earlier_attempts.get()
        self._number_token = earlier_attempts.set(self._highest)
        outer_for_inner = self if has_inner_retry else self._outer
        self._outer_token = _outer_numbers.set(outer_for_inner)
        self._id = f"{os.getpid()}:{next(_calls)}"
        self._retries_token = current_retries.set((*current_retries.get(), (self._id, 0)))

    def start_next(self, ahead: int = 1) -> None:
        """Number the next attempt: it gets the highest number so far plus `ahead`."""
        number = self._highest + ahead
        earlier_attempts.set(number)
        current_retries.set((*current_retries.get()[:-1], (self._id, number)))
        numbers: AttemptNumbers | None = self
        while numbers is not None:
            numbers._highest = max(numbers._highest, number)
            numbers = numbers._outer

    def close(self) -> None:
        """Restore the number of the code around the retry."""
        # A reset fails if the garbage collector closes the coroutine in another context.
        with suppress(ValueError):
            earlier_attempts.reset(self._number_token)
            _outer_numbers.reset(self._outer_token)
            current_retries.reset(self._retries_token)


class RetryWait(NamedTuple):
    """The wait before a retry: for a duration, or until a time."""

    seconds: float | None
    until: float | None = None  # seconds since 1970

    def seconds_from(self, now: float) -> float:
        """Return the length of the wait if it starts at `now`, in seconds since 1970."""
        if self.until is None:
            return self.seconds or 0.0
        return min(max(self.until - now, 0.0), WAIT_MAX_S)


@wire_named("holon.RetryAfter")
class RetryAfter(HolonError):
    """Raise it to make the innermost `retry` wait this long before the next attempt, whatever its
    `retry_on`, `jitter` and `max_delay`. It uses up an attempt. If none is left, it is an ordinary
    error, also for the retries further out.

    Attributes: `seconds` for a duration, and `until` for a time. The other one is None.

    What each layer does with it, and what `current_call().attempt` counts there:

    - `retry` waits. It counts its attempts, for all stages within it.
    - `retry` in a durable job stores the wait. It counts each step's starts, also after crashes and
      resumes.
    - An engine waits, if the deadline and the retry budget allow it. It counts the starts of the
      execution.
    - A consumer waits, and the message keeps its slot. It counts the attempts of the message.
    - A stored actor waits before it retries a message or a reminder. The attempt is always 1.
    - For a mesh router, a coordinator and a server, it is an ordinary exception. The count starts
      at 1 on each node or worker.

    Nested `retry` calls in one composition share a count, and a child job has its own count.

    Do not use `attempt` as a unique number, because it can repeat when two layers retry. For
    example, a consumer runs a flow with `retries=2`, which sees 1, 2 and 3. In the consumer's
    second attempt, the count starts at 2, so the flow sees 2, 3 and 4.

    Args:
        duration_or_datetime: seconds, a string such as "2m", a `timedelta`, or a `datetime` with a
            time zone. A negative duration or a time in the past does not wait.

    Raises:
        ConfigError: the duration is invalid or above 100 years, or the `datetime` has no time zone.
    """

    # Only plain values under public names reach another node.
    seconds: float | None = None
    holon_until: str | None = None

    def __init__(self, duration_or_datetime: Duration | datetime) -> None:
        wait = duration_or_datetime
        setting = "RetryAfter(duration_or_datetime)"
        if isinstance(wait, datetime):
            require(setting, wait, wait.utcoffset() is not None, "a datetime with a time zone")
            self.holon_until = datetime.isoformat(wait)
            super().__init__(f"retry at {self.holon_until}")
        else:
            number = wait.total_seconds() if isinstance(wait, timedelta) else wait
            if isinstance(number, int | float) and -math.inf < number < 0:
                wait = 0
            self.seconds = float(seconds_of(setting, wait, zero=True))
            require(setting, wait, self.seconds <= WAIT_MAX_S, "at most 100 years")
            super().__init__(f"retry after {self.seconds:.10g} s")

    @property
    def until(self) -> datetime | None:
        """The time of the next attempt, if one was given."""
        return None if self.holon_until is None else datetime.fromisoformat(self.holon_until)


@dataclass(frozen=True)
class RetryOnWithWait:
    """A `retry_on` for the errors of a library, which may say how long to wait before a retry.

    Unlike `RetryAfter`, it leaves the error as it is, and `retry_on` still decides on the retry.
    """

    retry_on: RetryOn
    least_wait_s: Callable[[Exception], float]

    def __call__(self, error: Exception) -> bool:
        """Return whether the error is retried."""
        return is_covered(error, self.retry_on)


def asked_backoff(error: BaseException | None, layer: object = None) -> RetryWait | None:
    """Return the wait that a `RetryAfter` asks for, or None. It is also None if a layer other than
    `layer` has given up on the error.
    """
    if not isinstance(error, RetryAfter):
        return None
    attributes = vars(error)
    # The same layer sees an error again if the flow raises one object in each call.
    is_own_mark = layer is not None and attributes.get(_GIVEN_UP_BY) is layer
    if attributes.get(_GIVEN_UP) and not is_own_mark:
        return None
    # The wait is checked again: a subclass may not have set it, and another node may send anything.
    try:
        until = error.until
        checked = RetryAfter(until or error.seconds)  # type: ignore[arg-type]
    except TypeError, ValueError:
        return None
    if until is None:
        return RetryWait(checked.seconds)
    return RetryWait(None, (until - datetime.fromtimestamp(0, UTC)).total_seconds())


def give_up(error: BaseException, layer: object) -> None:
    """Note that a layer has no attempt left for an error. `layer` is a plain `object()`."""
    if isinstance(error, RetryAfter) and not vars(error).get(_GIVEN_UP):
        vars(error).update({_GIVEN_UP: True, _GIVEN_UP_BY: layer})


def check_retry_on(setting: str, retry_on: object, base: type[BaseException] = Exception) -> None:
    """Raise `ConfigError` unless `retry_on` is a subclass of `base`, a tuple of them, or a sync
    function that takes the error.
    """
    if callable(retry_on) and not isinstance(retry_on, type):
        require(setting, retry_on, not _is_async(retry_on), "a function that is not async")
        is_valid = _takes_one_argument(retry_on)
    else:
        kinds = retry_on if isinstance(retry_on, tuple) else (retry_on,)
        is_valid = bool(kinds) and all(isinstance(k, type) and issubclass(k, base) for k in kinds)
    expected = "an exception class or a tuple of them, or a function that takes the exception"
    require(setting, retry_on, is_valid, expected)


def _is_async(function: object) -> bool:
    is_declared = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
    return is_declared or getattr(function, "is_async", False) is True


def _takes_one_argument(function: Callable[..., object]) -> bool:
    # A hint such as `Union[A, B]` is callable, but is no function.
    if get_origin(function) is not None:
        return False
    try:
        signature_of(function).bind(None)
    except TypeError:
        return False
    except ValueError:  # A built-in function may have no signature.
        pass
    return True


def is_covered(error: BaseException, retry_on: Any) -> bool:
    """Return whether `retry_on` asks for a retry of an error. If it is a function that fails, the
    error gets a note about it, and is not retried.
    """
    if is_final(error):
        return False
    if isinstance(retry_on, type | tuple):
        return is_retried(error, retry_on)
    try:
        # The function runs in a copy of the context, because the caller may serve many executions.
        verdict = copy_context().run(retry_on, error)
        if not inspect.isawaitable(verdict):
            return bool(verdict)
    except Exception as broken:  # noqa: BLE001  # The user's function may raise anything.
        add_note(error, f"not retried: retry_on raised {broken!r}")
        return False
    if inspect.iscoroutine(verdict):
        verdict.close()
    add_note(error, "not retried: retry_on returned an awaitable instead of a bool")
    return False
