"""Describes metrics, and collects their values at one moment.

A part of the system declares its metrics as constants, and has a function that adds their current
values to a `Readings` object. That function reads the state that the part keeps anyway, so metrics
need no counters of their own. `Readings.text()` is the text format of Prometheus, which needs no
library.

Values with the same labels add up, so that the readings of several actor systems in one process can
be combined. For a metric with `largest`, such as an age, the highest value is kept instead.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate
from operator import add
from typing import Literal, TypeAlias


@dataclass(frozen=True, slots=True)
class Metric:
    """A metric, as a table of all metrics describes it."""

    name: str
    kind: Literal["counter", "gauge", "histogram"]
    meaning: str
    labels: tuple[str, ...] = ()
    largest: bool = False  # of several values, the highest counts and not the sum


@dataclass(frozen=True, slots=True)
class Distribution:
    """The value of a histogram."""

    bounds: Sequence[float]  # the upper bounds of the buckets
    counts: Sequence[int]  # by bucket, with one more for the values above all bounds
    total: float  # the sum of all observed values

    def buckets(self) -> list[tuple[str, int]]:
        """Return each upper bound as Prometheus writes it, with the count of values up to it."""
        bounds = (*map("{:g}".format, self.bounds), "+Inf")
        return list(zip(bounds, accumulate(self.counts), strict=True))

    def __add__(self, other: Distribution) -> Distribution:
        counts = list(map(add, self.counts, other.counts))
        return Distribution(self.bounds, counts, self.total + other.total)


Value: TypeAlias = float | Distribution


class Readings:
    """The values of metrics at one moment, by their labels."""

    def __init__(self) -> None:
        self._values: dict[Metric, dict[tuple[str, ...], Value]] = {}
        self.texts: dict[str, str] = {}  # see `add_texts`

    def add(self, metric: Metric, value: Value, *labels: str) -> None:
        """Add a value, with one label for each of `metric.labels`."""
        assert len(labels) == len(metric.labels), metric.name
        values = self._values.setdefault(metric, {})
        previous = values.get(labels)
        if previous is None:
            values[labels] = value
        elif isinstance(previous, Distribution):
            assert isinstance(value, Distribution)
            values[labels] = previous + value
        else:
            assert not isinstance(value, Distribution)
            values[labels] = max(previous, value) if metric.largest else previous + value

    def declare(self, *metrics: Metric) -> None:
        """Have metrics in the text although they may have no value yet."""
        for metric in metrics:
            self._values.setdefault(metric, {})

    def drop(self, *metrics: Metric) -> None:
        """Remove metrics with all their values."""
        for metric in metrics:
            self._values.pop(metric, None)

    def take(self, other: Readings) -> None:
        """Add all that another object has."""
        for metric, values in other:
            self.declare(metric)
            for labels, value in values.items():
                self.add(metric, value, *labels)
        self.add_texts(other.texts)

    def add_texts(self, texts: Mapping[str, str]) -> None:
        """Add metrics that exist as text only, such as those of another library, by name. Of two
        with one name the first is kept, as Prometheus accepts only one.
        """
        self.texts = {**texts, **self.texts}

    def __iter__(self) -> Iterator[tuple[Metric, dict[tuple[str, ...], Value]]]:
        """Iterate over the metrics with their values by label."""
        return iter(self._values.items())

    def value(self, metric: Metric, *labels: str) -> Value | None:
        """Return a value, or None if there is none."""
        return self._values.get(metric, {}).get(labels)

    def text(self) -> str:
        """Return everything in the text format of Prometheus."""
        lines = []
        for metric, values in self._values.items():
            lines.append(f"# HELP {metric.name} {metric.meaning}")
            lines.append(f"# TYPE {metric.name} {metric.kind}")
            for labels, value in values.items():
                lines += _samples(metric, labels, value)
        own_names = {metric.name for metric in self._values}
        foreign_texts = (text for name, text in self.texts.items() if name not in own_names)
        return "\n".join([*lines, ""]) + "".join(foreign_texts)


Source: TypeAlias = Callable[[Readings], None]  # a function that adds its part's values


def _samples(metric: Metric, labels: tuple[str, ...], value: Value) -> Iterator[str]:
    """Yield the lines of one value in the text format. A histogram has a line for each bucket."""
    pairs = [f'{n}="{_escaped(text)}"' for n, text in zip(metric.labels, labels, strict=True)]
    braces = f"{{{','.join(pairs)}}}" if pairs else ""
    if not isinstance(value, Distribution):
        number = value if isinstance(value, int) else f"{value:.6f}"
        yield f"{metric.name}{braces} {number}"
        return
    for bound, count in value.buckets():
        inside = ",".join([*pairs, f'le="{bound}"'])
        yield f"{metric.name}_bucket{{{inside}}} {count}"
    yield f"{metric.name}_sum{braces} {value.total:.6f}"
    yield f"{metric.name}_count{braces} {sum(value.counts)}"


def _escaped(text: str) -> str:
    return text.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")
