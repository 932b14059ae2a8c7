"""Distributions of delays in a simulation. Their arguments are in seconds of virtual time.

Every delay is drawn as a single integer, so that a *tape*, which holds a run's random choices,
can store it. The integer 0 gives the shortest delay.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import TypeAlias

from holon_actors.testing._choices.chance import US, S, steps_between
from holon_actors.testing._choices.tape import Stream
from holon_actors.typed_values.setting_checks import require
from holon_actors.util.wire_names import wire_named

__all__ = ["Constant", "Delay", "Exponential", "Uniform"]

# The number of values that an exponential delay is drawn from. The largest of them gives about 11
# times the mean.
_STEPS = 1 << 16


@wire_named("holon_actors.testing.delays.Constant")
@dataclass(frozen=True)
class Constant:
    """A delay of always `s` seconds. Raises `ConfigError` if `s` is negative or infinite."""

    s: float

    def __post_init__(self) -> None:
        _check("Constant(s)", self.s)

    def draw_ns(self, stream: Stream, label: str) -> int:
        """Return the delay in virtual nanoseconds. Draws nothing."""
        return round(self.s * S)


@wire_named("holon_actors.testing.delays.Uniform")
@dataclass(frozen=True)
class Uniform:
    """A delay from `low_s` to `high_s` seconds, uniformly distributed. Raises `ConfigError` if
    `low_s` is negative or above `high_s`.
    """

    low_s: float
    high_s: float
    _low_ns: int = field(init=False, repr=False, compare=False)
    _bound: int = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        _check("Uniform(low_s)", self.low_s)
        _check("Uniform(high_s)", self.high_s, self.low_s)
        # Computed once, as most simulations draw such a delay for every send.
        object.__setattr__(self, "_low_ns", round(self.low_s * S))
        object.__setattr__(self, "_bound", steps_between(self.low_s, self.high_s))

    def draw_ns(self, stream: Stream, label: str) -> int:
        """Return a random delay in virtual nanoseconds."""
        return self._low_ns + US * stream.draw(label, self._bound)


@wire_named("holon_actors.testing.delays.Exponential")
@dataclass(frozen=True)
class Exponential:
    """A delay of `low_s` seconds plus an exponentially distributed part with the mean `mean_s`:
    most delays are short, a few are long.

    The distributed part is at most about 11 times its mean. Raises `ConfigError` for negative or
    infinite values.
    """

    mean_s: float
    low_s: float = 0.0

    def __post_init__(self) -> None:
        _check("Exponential(mean_s)", self.mean_s)
        _check("Exponential(low_s)", self.low_s)

    def draw_ns(self, stream: Stream, label: str) -> int:
        """Return a random delay in virtual nanoseconds. The random part is rounded to
        microseconds.
        """
        quantile = stream.draw(label, _STEPS) / _STEPS
        # Rounded to microseconds, as the last bit of a logarithm may differ between machines.
        tail_us = round(-math.log1p(-quantile) * self.mean_s * 1_000_000)
        return round(self.low_s * S) + tail_us * US


Delay: TypeAlias = Constant | Uniform | Exponential


def _check(setting: str, value: float, least: float = 0.0) -> None:
    expected = f"a finite number of seconds of at least {least:g}"
    require(setting, value, least <= value < math.inf, expected)
