"""Plants bugs: replaces a part of the core during a test. The product code contains nothing for
this.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any
from unittest import mock

from holon_actors.distributed.consensus.core import raft
from holon_actors.distributed.consensus.core._outbox import Outbox
from holon_actors.distributed.consensus.core._state import CoreState

__all__ = ["MUTANTS", "Mutant", "Replace", "mutant", "planted", "send_at_once", "take_old"]

Replace = Callable[[Any, str, Any], None]
Plant = Callable[[Replace], None]


@dataclass(frozen=True)
class Mutant:
    """A planted bug, and what has to find it: a number of seeds of the simulator, or a directed
    test.
    """

    number: int  # in the kill matrix
    name: str
    title: str
    seeds: int
    plant: Plant
    focus: str | None = None  # the kind of trouble to look for it in
    test: str = ""  # that fails with it; for bugs that no seed shows


MUTANTS: dict[str, Mutant] = {}


def mutant(
    number: int, title: str, seeds: int = 0, focus: str | None = None, *, test: str = ""
) -> Callable[[Plant], Plant]:
    """Register the decorated function as a planted bug."""

    def register(plant: Plant) -> Plant:
        name = plant.__name__.strip("_")
        assert name not in MUTANTS
        assert bool(seeds) != bool(test)
        MUTANTS[name] = Mutant(number, name, title, seeds, plant, focus, test)
        return plant

    return register


@contextmanager
def planted(name: str) -> Iterator[None]:
    """A context in which the core has this bug."""
    with ExitStack() as stack:

        def replace(owner: Any, attribute: str, value: Any) -> None:
            stack.enter_context(mock.patch.object(owner, attribute, value))

        MUTANTS[name].plant(replace)
        yield


def send_at_once(replace: Replace, kind: type) -> None:
    """Plant: messages of a kind are sent before the state that they promise is durable."""
    right = Outbox.promise

    def promise(self: Outbox, message: Any) -> None:
        if isinstance(message, kind):
            self.send(message)
        else:
            right(self, message)

    replace(Outbox, "promise", promise)


def take_old(replace: Replace, kind: type) -> None:
    """Plant: messages of a kind count in any term."""
    right = raft.reply_to_stale

    def reply_to_stale(state: CoreState, message: Any) -> bool:
        return not isinstance(message, kind) and right(state, message)

    replace(raft, "reply_to_stale", reply_to_stale)
