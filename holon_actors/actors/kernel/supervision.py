"""Decides what happens to a child that has failed: it resumes, restarts, stops or escalates.

The functions here only decide, and take the time and the random source as arguments.
`lifecycle.transitions` carries the decisions out.

The *restart budget* is that of Erlang/OTP's supervisor (`add_restart/3`): at most `max_restarts`
within `window` seconds, counted back from the current failure. Beyond that the failure *escalates*,
which means that the parent fails too. `OneForOne` has a budget for each child, because a parent of
a thousand workers is healthy even if four of them fail. The other strategies share one budget.
"""

import enum
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar, cast

from holon_actors.actors.kernel.durations import parse_seconds
from holon_actors.errors import ConfigError
from holon_actors.typed_values.setting_checks import Duration
from holon_actors.util.backoff import backoff_s
from holon_actors.util.random_source import UniformSource
from holon_actors.util.user_errors import add_note, safe_repr
from holon_actors.util.wire_names import wire_named

C = TypeVar("C")

_RECONNECT_DELAY_MIN_S = 1.0  # This applies only to the reconnects beyond the restart limit.


@wire_named("holon_actors.actors.supervision.Directive")
class Directive(enum.Enum):
    """The decision of a supervisor about a failed child.

    - `RESUME` keeps the instance. If its handler was abandoned, or it lacks the client that its
      `started` holds across a `yield`, the child restarts instead. If its constructor failed, the
      child stops.
    - `RESTART` replaces the instance, and keeps the reference and the mailbox.
    - `STOP` stops the child, and sends its parent `ChildFailed`.
    - `ESCALATE` makes the parent fail. A top-level actor stops instead.
    """

    RESUME = "resume"  # keep the instance and its state, and drop the message
    RESTART = "restart"  # make a new instance, with the same address and mailbox
    STOP = "stop"  # end the child
    ESCALATE = "escalate"  # the supervisor itself fails, and its parent decides


@wire_named("holon_actors.actors.supervision.Backoff")
@dataclass(frozen=True)
class Backoff:
    """The delay before a restart. Before the n-th restart within the window it is `initial *
    factor**(n-1)`, at most `max`. Both times are in seconds, or a duration such as "30s".

    `jitter` is the largest fraction of the delay that is randomly subtracted, so that actors which
    failed together do not restart together. With 0.2 the delay is between 80% and 100%.
    """

    initial: Duration = 0.1
    factor: float = 2.0
    max: Duration = 30.0
    jitter: float = 0.2

    def __post_init__(self) -> None:
        initial_s = parse_seconds("Backoff(initial)", self.initial)
        max_s = parse_seconds("Backoff(max)", self.max)
        object.__setattr__(self, "initial", initial_s)
        object.__setattr__(self, "max", max_s)
        if not 0 <= initial_s <= max_s:
            raise ConfigError(f"Backoff(initial={self.initial}): must be from 0 to max={self.max}")
        if self.factor < 1:
            raise ConfigError(f"Backoff(factor={self.factor}): must be at least 1")
        if not 0 <= self.jitter <= 1:
            raise ConfigError(f"Backoff(jitter={self.jitter}): must be from 0 to 1")

    def delay_s(self, restart: int, rng: UniformSource) -> float:
        """Return the seconds to wait before restart number `restart`, counted from 1."""
        initial_s = cast("float", self.initial)
        max_s = cast("float", self.max)
        delay_s = backoff_s(restart, initial_s, max_s, factor=self.factor)
        return delay_s * (1 - self.jitter * rng.random())


def _always_restart(error: BaseException) -> Directive:
    return Directive.RESTART


@wire_named("holon_actors.actors.supervision.Strategy")
@dataclass(frozen=True)
class Strategy:
    """Base of the strategies `OneForOne`, `OneForAll` and `RestForOne`.

    `decide(error)` returns the `Directive` for a failed child. By default the child restarts, after
    the delay of `backoff`. If there were more than `max_restarts` restarts within `window`, the
    failure escalates. That time is in seconds, or a duration such as "30s".
    """

    max_restarts: int = 3
    window: Duration = 5.0
    backoff: Backoff | None = None
    decide: Callable[[BaseException], Directive] = _always_restart

    def __post_init__(self) -> None:
        if self.max_restarts < 0:
            raise ConfigError(
                f"{type(self).__name__}(max_restarts={self.max_restarts}): must be at least 0"
            )
        window_s = parse_seconds(f"{type(self).__name__}(window)", self.window)
        object.__setattr__(self, "window", window_s)
        if not window_s > 0:
            raise ConfigError(
                f"{type(self).__name__}(window={self.window}): must be more than 0 seconds"
            )

    @property
    def _window_s(self) -> float:
        return cast("float", self.window)

    @property
    def counts_per_child(self) -> bool:
        """True for a restart budget per child, False for a common one."""
        return False

    @property
    def restarts_only_the_failed(self) -> bool:
        """True if a restart concerns no sibling, so that it need not look at them."""
        return type(self).affected is OneForOne.affected

    def affected(self, children: Sequence[C], failed: C) -> Sequence[C]:
        """Return the children that restart with `failed`. `children` is in start order."""
        raise NotImplementedError


@wire_named("holon_actors.actors.supervision.OneForOne")
@dataclass(frozen=True)
class OneForOne(Strategy):
    """Restart only the failed child."""

    @property
    def counts_per_child(self) -> bool:
        return True

    def affected(self, children: Sequence[C], failed: C) -> Sequence[C]:
        return (failed,)


@wire_named("holon_actors.actors.supervision.OneForAll")
@dataclass(frozen=True)
class OneForAll(Strategy):
    """Restart all children when one fails, for children that need each other."""

    def affected(self, children: Sequence[C], failed: C) -> Sequence[C]:
        return tuple(children)


@wire_named("holon_actors.actors.supervision.RestForOne")
@dataclass(frozen=True)
class RestForOne(Strategy):
    """Restart the failed child and its younger siblings, which may depend on the failed child."""

    def affected(self, children: Sequence[C], failed: C) -> Sequence[C]:
        return tuple(children[children.index(failed) :])


@dataclass(frozen=True)
class FailureDecision:
    """The decision about a failure, the delay before a restart, and the times of the restarts that
    count.
    """

    directive: Directive
    delay_s: float = 0.0
    past: tuple[float, ...] = ()
    is_over_limit: bool = False  # Whether it escalates because there were too many restarts.
    replaces_resume: bool = False  # Whether it restarts because the actor has no client.


def allow_restart(
    past: tuple[float, ...], now: float, max_restarts: int, window_s: float
) -> tuple[bool, tuple[float, ...]]:
    """Return whether a restart at `now` is allowed, and the times of the restarts within the
    window.
    """
    recent = (*(restarted_at for restarted_at in past if now - restarted_at < window_s), now)
    return len(recent) <= max_restarts, recent


def judge(
    strategy: Strategy,
    error: BaseException,
    past: tuple[float, ...],
    now: float,
    rng: UniformSource,
) -> FailureDecision:
    """Return the decision about a failure at `now`. `past` has the times of the earlier restarts.

    The failure escalates if `decide` raises, or does not return a `Directive`.
    """
    try:
        directive: object = strategy.decide(error)
    except BaseException as broken:  # noqa: BLE001  # It becomes a note on the child's error.
        add_note(error, f"supervision: decide() raised {safe_repr(broken)}")
        return FailureDecision(Directive.ESCALATE, past=past)
    if not isinstance(directive, Directive):
        text = safe_repr(directive)
        add_note(error, f"supervision: decide() returned {text}, which is not a Directive")
        return FailureDecision(Directive.ESCALATE, past=past)
    if directive is not Directive.RESTART:
        return FailureDecision(directive, past=past)
    decision = judge_restart(strategy, past, now, rng)
    if decision.is_over_limit:
        add_note(
            error,
            f"supervision: more than {strategy.max_restarts} restarts"
            f" within {strategy._window_s:g} s",
        )
    return decision


def judge_restart(
    strategy: Strategy, past: tuple[float, ...], now: float, rng: UniformSource
) -> FailureDecision:
    """Return the backoff of a restart at `now`, or that it exceeds the limit."""
    allowed, recent = allow_restart(past, now, strategy.max_restarts, strategy._window_s)
    if not allowed:
        return FailureDecision(Directive.ESCALATE, past=recent, is_over_limit=True)
    delay_s = strategy.backoff.delay_s(len(recent), rng) if strategy.backoff else 0.0
    return FailureDecision(Directive.RESTART, delay_s, recent)


def judge_reconnect(
    strategy: Strategy, past: tuple[float, ...], now: float, rng: UniformSource
) -> FailureDecision:
    """Return the delay of a restart that replaces RESUME, because the actor has lost its client.

    RESUME never ends an actor, so a restart beyond the limit is slowed down and does not escalate.
    """
    is_allowed, recent = allow_restart(past, now, strategy.max_restarts, strategy._window_s)
    delay_s = strategy.backoff.delay_s(len(recent), rng) if strategy.backoff else 0.0
    if not is_allowed:
        delay_s = max(delay_s, _RECONNECT_DELAY_MIN_S)
    return FailureDecision(Directive.RESTART, delay_s, recent, replaces_resume=True)


def parse_shutdown(where: str, duration: Duration) -> float:
    """Return the seconds that an actor may take to stop. Raises `ConfigError`."""
    seconds = parse_seconds(f"{where}(shutdown)", duration)
    is_plain_number = isinstance(seconds, int | float)  # A `Decimal` would fail only at the stop.
    if not is_plain_number or not seconds >= 0:
        raise ConfigError(f"{where}(shutdown={seconds!r}): must be at least 0 seconds")
    return seconds
