"""Turns draws, which are integers, into probabilities, times and picks.

A *draw* is one random choice of a run: an integer below a bound. It comes from a *stream*, which
records it so that the run can be repeated.

A draw of 0 is always the simplest outcome: it is never a fault, adds no time, and picks the first
of several items.
"""

from collections.abc import Sequence

from holon_actors.testing._choices.tape import Stream

_PARTS = 1_000_000  # Probabilities are drawn in millionths.
# A microsecond and a second, in nanoseconds.
US = 1_000
S = 1_000_000_000


def chance(stream: Stream, label: str, rate: float) -> bool:
    """Return True with probability `rate`. Draws nothing if the rate is 0 or 1."""
    if rate <= 0:
        return False
    if rate >= 1:
        return True
    return stream.draw(label, _PARTS) >= _PARTS - max(1, round(rate * _PARTS))


def uniform_ns(stream: Stream, label: str, high_s: float) -> int:
    """Return a random time of at most `high_s`, in nanoseconds. It is whole microseconds."""
    return US * stream.draw(label, steps_between(0, high_s))


def steps_between(low_s: float, high_s: float) -> int:
    """Return the number of instants from the first to the last, with a microsecond between them."""
    return round((high_s - low_s) * S) // US + 1


def pick[T](stream: Stream, label: str, items: Sequence[T]) -> T:
    """Return a random item. All are equally likely."""
    return items[stream.draw(label, len(items))]


def shuffled[T](stream: Stream, label: str, items: Sequence[T]) -> list[T]:
    """Return the items in random order. Draws of 0 keep the given order."""
    remaining = list(items)
    order = []
    while len(remaining) > 1:
        order.append(remaining.pop(stream.draw(label, len(remaining))))
    return order + remaining
