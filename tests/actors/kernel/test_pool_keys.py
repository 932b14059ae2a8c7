"""With "consistent-hash", equal keys reach the same worker."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from pathlib import Path, PurePath
from typing import Any, NamedTuple

import numpy as np
import pytest

from holon_actors import ActorFailed
from tests.actors.kernel.scene import Scene
from tests.actors.kernel.steps import WHO
from tests.actors.kit import Heard


class Account:
    def __init__(self, number: int) -> None:
        self.number = number

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Account) and self.number == other.number

    def __hash__(self) -> int:
        return hash(self.number)


class Unhashable(Account):
    __hash__ = None  # type: ignore[assignment]


@dataclass
class Order:
    number: int
    comment: str = field(compare=False)


class Email(str):
    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, str) and self.lower() == other.lower()

    def __hash__(self) -> int:
        return hash(self.lower())


class Visit(NamedTuple):
    user: int
    page: str

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Visit) and self.user == other.user

    def __hash__(self) -> int:
        return hash(self.user)


class Day(date):
    pass


class Moment(datetime):
    pass


EAST = timezone(timedelta(hours=1))

EQUAL_KEYS: dict[str, Callable[[int], list[Any]]] = {
    "objects": lambda n: [Account(n), Account(n)],
    "objects in tuples": lambda n: [("a", Account(n)), ("a", Account(n))],
    "dataclasses": lambda n: [Order(n, "new"), Order(n, "paid")],
    "sets": lambda n: [{n, n + 8, n + 16}, frozenset([n + 16, n + 8, n])],
    "mappings": lambda n: [{"a": n, "b": 0}, OrderedDict(b=0, a=n)],
    "integers": lambda n: [-n, float(-n), Decimal(f"{-n}.00"), np.int64(-n), complex(-n)],
    "fractions": lambda n: [n / 4, Fraction(n, 4), Decimal(n) / 4, np.float32(n / 4)],
    "bytes": lambda n: [bytes(n), bytearray(n), memoryview(bytes(n))],
    "paths": lambda n: [Path(str(n)), PurePath(str(n))],
    "dates": lambda n: [date(2020, 1, n), Day(2020, 1, n)],
    "times": lambda n: [datetime(2020, 1, n, 0, tzinfo=UTC), Moment(2020, 1, n, 1, tzinfo=EAST)],
    "strings with their own equality": lambda n: [Email(f"Ada{n}"), Email(f"ada{n}")],
    "tuples with their own equality": lambda n: [Visit(n, "home"), Visit(n, "cart")],
}


@pytest.mark.parametrize("kind", EQUAL_KEYS)
async def test_equal_keys_reach_one_worker_and_other_keys_are_spread(
    scene: Scene, kind: str
) -> None:
    next_keys: list[Any] = []
    pool = scene.pool(4, "loop", routing="consistent-hash", key=lambda message: next_keys.pop())
    used = set()
    for number in range(1, 25):
        keys = EQUAL_KEYS[kind](number)
        assert all(key == keys[0] for key in keys)
        next_keys.extend(keys)
        workers = {await pool.ask(WHO) for _ in keys}
        assert len(workers) == 1
        used |= workers
    assert len(used) > 1


async def test_a_key_that_cannot_be_routed_is_reported_and_its_message_is_handled(
    scene: Scene,
) -> None:
    failures = Heard(scene.system, ActorFailed)
    pool = scene.pool(2, "loop", routing="consistent-hash", key=lambda message: Unhashable(1))
    assert await pool.ask(WHO) == "worker-1"
    await failures.wait()
    assert "needs a __hash__" in str(failures[0].error)
