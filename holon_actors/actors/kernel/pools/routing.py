"""Chooses the workers of a pool that get a message.

A *router* takes the workers and a message, and returns the chosen workers. Routers see only a
worker's name and load, so this module needs no actors. Most of it serves "consistent-hash", which
must send equal keys to the same worker, in every process. Python's `hash` differs between
processes, so `_key_text` turns a key into a canonical string, and that string is hashed.
"""

import math
from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import fields, is_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from hashlib import blake2b
from numbers import Integral, Real
from pathlib import PurePath
from typing import Any, Literal, Protocol, TypeAlias, TypeVar

from holon_actors.errors import ConfigError
from holon_actors.util.random_source import RandomSource

Routing: TypeAlias = Literal[
    "round-robin", "least-loaded", "random", "consistent-hash", "broadcast", "first-free"
]

W = TypeVar("W", bound="RoutedWorker")

# The low bits of a point of a `HashRing`, which have the number of its name.
_NUMBER_BITS = 26
_NUMBER_MASK = (1 << _NUMBER_BITS) - 1
# Beyond this ratio a ring starts afresh, as a search would skip too many points of removed names.
_KNOWN_PER_PRESENT_NAME = 4


class RoutedWorker(Protocol):
    """The properties of a worker that the routing uses."""

    @property
    def name(self) -> str: ...
    @property
    def load(self) -> int: ...


Router: TypeAlias = Callable[[Sequence[W], Any], Sequence[W]]
_Report: TypeAlias = Callable[[BaseException, Any], None]


def make_router(
    routing: str, key: Callable[[Any], Any] | None, rng: RandomSource, report: _Report
) -> Router[Any]:
    """Return the function that chooses workers. Raises `ConfigError` if `routing` is unknown, or
    `key` is missing or not needed. `report` gets each error of `key`, with its message.
    """
    if key is not None and routing != "consistent-hash":
        raise ConfigError(
            f'spawn_pool(key=..., routing={routing!r}): key is only for "consistent-hash"'
        )
    match routing:
        case "round-robin" | "first-free":  # A pool with one queue never calls its router.
            return _RoundRobin()
        case "least-loaded":
            return _least_loaded
        case "random":
            return lambda workers, message: (workers[rng.randrange(len(workers))],)
        case "broadcast":
            return lambda workers, message: workers
        case "consistent-hash":
            if key is None:
                raise ConfigError('spawn_pool(routing="consistent-hash") needs key=')
            return _ConsistentHash(key, report)
    raise ConfigError(
        f"spawn_pool(routing={routing!r}): must be first-free, round-robin, least-loaded, random, "
        "consistent-hash or broadcast"
    )


class _RoundRobin:
    def __init__(self) -> None:
        self._next = 0

    def __call__(self, workers: Sequence[W], message: Any) -> Sequence[W]:
        chosen = workers[self._next % len(workers)]
        self._next = (self._next + 1) % len(workers)
        return (chosen,)


def _least_loaded[W: "RoutedWorker"](workers: Sequence[W], message: Any) -> Sequence[W]:
    chosen = workers[0]
    least_load = math.inf
    for worker in workers:
        load = worker.load
        if load == 0:
            return (worker,)
        if load < least_load:
            chosen = worker
            least_load = load
    return (chosen,)


class _ConsistentHash:
    def __init__(self, key: Callable[[Any], Any], report: _Report) -> None:
        self._key = key
        self._report = report
        self._workers: Sequence[Any] = ()
        self._ring = HashRing(())

    def __call__(self, workers: Sequence[W], message: Any) -> Sequence[W]:
        if workers is not self._workers:
            self._workers = workers
            self._ring.set_names([worker.name for worker in workers])
        try:
            return (workers[self._ring.index_of(self._key(message))],)
        except SystemExit, KeyboardInterrupt:
            raise
        except BaseException as error:  # noqa: BLE001  # `tell` never raises.
            self._report(error, message)
            return (workers[0],)


class HashRing:
    """A consistent hash ring, with many points for each name. If a name is added or removed, only
    its own share of the keys moves.

    Equal keys have the same owner: see `_key_text`. With 160 points for each name, the largest
    share stays within about 10% of the mean.
    """

    POINTS = 160

    def __init__(self, names: Sequence[str]) -> None:
        # Each point is one integer, which sorts far more quickly than a pair. Its high bits are its
        # position on the ring, and its low bits the number of its name.
        self._points: list[int] = []
        self._numbers: dict[str, int] = {}  # This includes the names that were removed.
        self._indexes: dict[int, int] = {}  # The index of each present name, by its number.
        self.set_names(names)

    def set_names(self, names: Sequence[str]) -> None:
        """Replace the names. Only new ones are hashed, and removed ones keep their points."""
        if len(self._numbers) > _KNOWN_PER_PRESENT_NAME * len(names):
            self._points = []
            self._numbers = {}
        sorted_count = len(self._points)
        self._indexes = {}
        for index, name in enumerate(names):
            if name not in self._numbers:
                self._add_points(name)
            self._indexes.setdefault(self._numbers[name], index)
        if len(self._points) > sorted_count:
            self._points.sort()

    def _add_points(self, name: str) -> None:
        number = self._numbers[name] = len(self._numbers)
        for replica in range(self.POINTS):
            self._points.append(_point(f"{name}#{replica}") << _NUMBER_BITS | number)

    def index_of(self, key: Any) -> int:
        """Return the index of the name that owns `key`: the next present one on the ring."""
        points = self._points
        position = bisect_right(points, _point(_key_text(key)) << _NUMBER_BITS | _NUMBER_MASK)
        while True:
            number = points[position % len(points)] & _NUMBER_MASK
            if number in self._indexes:
                return self._indexes[number]
            position += 1


def _key_text(key: Any) -> str:
    """Return a string that is the same for equal keys. For the usual types it is also the same in
    every process, which `hash` is not. Raises TypeError for a key that has no such string.
    """
    if type(key) is str or type(key) is int:
        return repr(key)
    if isinstance(key, str | tuple) and _has_own_hash(type(key)):
        return str(hash(key))
    if isinstance(key, str):
        return str.__repr__(key)
    if isinstance(key, Real | Decimal):
        return _number_text(key)
    if isinstance(key, tuple | list):
        return f"({', '.join(map(_key_text, key))})"
    if isinstance(key, AbstractSet | Mapping):
        members = key.items() if isinstance(key, Mapping) else key
        return f"{{{', '.join(sorted(map(_key_text, members)))}}}"
    if isinstance(key, bytes | bytearray | memoryview):
        return repr(bytes(key))
    return _object_text(key)


def _has_own_hash(cls: type) -> bool:
    """Return whether a subclass of a built-in type defines both `__eq__` and `__hash__`."""
    return hasattr(cls.__eq__, "__code__") and hasattr(cls.__hash__, "__code__")


def _number_text(number: Any) -> str:
    """Return the same string for equal numbers of any type, such as 1, 1.0 and `Decimal(1)`."""
    if isinstance(number, Integral):
        return str(int(number))
    if not isinstance(number, Decimal | Fraction):
        number = float(number)
    try:
        return str(Fraction(number))
    except ValueError, OverflowError:  # The number is NaN or infinite.
        return repr(float(number))


def _object_text(key: Any) -> str:
    """Return `_key_text` for a key that is no string, real number, bytes or collection."""
    cls: Any = type(key)
    if isinstance(key, datetime) and key.utcoffset() is not None:
        return key.astimezone(UTC).isoformat()
    if isinstance(key, date):
        return key.isoformat()
    if isinstance(key, PurePath):
        return str(key).lower()  # Windows paths are equal whatever their case.
    if isinstance(key, Enum) or cls.__eq__ is object.__eq__:
        return repr(key)
    if is_dataclass(key) and not _has_own_equality(cls):
        compared = [getattr(key, field.name) for field in fields(key) if field.compare]
        return f"{cls.__name__}{_key_text(compared)}"
    if isinstance(key, complex) and not key.imag:
        return _number_text(key.real)
    if cls.__hash__ is not None:
        return str(hash(key))
    if hasattr(cls, "model_fields"):
        return f"{cls.__name__}{_key_text(vars(key))}"
    if cls.__repr__ is not object.__repr__:
        return repr(key)
    raise TypeError(f"a key of type {cls.__name__} needs a __hash__ that agrees with its __eq__")


def _has_own_equality(cls: type) -> bool:
    """Return whether the author wrote a dataclass's `__eq__`. A generated one has no real file."""
    code = getattr(cls.__eq__, "__code__", None)
    return code is None or not code.co_filename.startswith("<string")


def _point(text: str) -> int:
    """Return the position of a string on the hash ring."""
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "big")
