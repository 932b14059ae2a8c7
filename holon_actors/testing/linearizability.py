"""Checks whether one order of calls explains the results that concurrent clients got.

A history is linearizable if each call can be given an instant between its start and its end such
that the calls, made one by one in the order of these instants, give the recorded results (Herlihy
and Wing, "Linearizability: a correctness condition for concurrent objects", 1990).

The search is that of Wing and Gong ("Testing and verifying concurrent objects", 1993) with the
cache of Lowe ("Testing for linearizability", 2017): choose among the calls that may come next, go
back at a dead end, and never enter the same pair of linearized set and model state twice. If the
model has partitions, each partition is checked alone, as linearizability is a local property; Horn
and Kroening ("Faster linearizability checking via P-compositionality", 2015) show how much time
this saves.

The problem is NP-complete: the time grows with the number of overlapping calls, pending calls most
of all, and hardly with the length of the history. Recording histories does not belong here, and
neither do models.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass
from typing import Any, Protocol, TypeVar

from holon_actors.testing._history.history import Operation, OperationHistory
from holon_actors.testing._history.search import Search
from holon_actors.util.wire_names import wire_named

__all__ = ["Model", "Operation", "Verdict", "check_linearizable"]

S = TypeVar("S")


class Model(Protocol[S]):
    """Describes the correct results of an object's calls, for `check_linearizable`.

    A model may also have a method `partition(call)`, which returns a hashable key. Calls with
    different keys must not influence each other, and each partition starts with `initial()`. Equal
    states count as the same state. Checks are faster if states are hashable; other states are
    compared with `==`. `holon_actors.testing.models` has ready-made models.
    """

    def initial(self) -> S:
        """Return the state before the first call."""
        ...

    def apply(self, state: S, call: Any) -> tuple[S, Any]:
        """Return the state after `call`, and the call's result. Must not change `state`."""
        ...


@wire_named("holon_actors.testing.linearizability.Verdict")
@dataclass(frozen=True)
class Verdict:
    """The result of a check, which is truthy if the history is linearizable.

    Attributes:
        linearizable: True if some order of calls explains all results.
        explanation: A human-readable explanation.
        linearization: An order of calls that explains the history, with only those pending calls
            that must have happened. If the history is not linearizable: an order of the calls that
            finished before `impossible`, in the same partition.
        impossible: The first operation, by end time, whose result no order can explain, whatever
            the calls in flight at that moment return. None if the history is linearizable.
    """

    linearizable: bool
    explanation: str
    linearization: tuple[Operation, ...]
    impossible: Operation | None = None

    def __bool__(self) -> bool:
        """Return True if the history is linearizable."""
        return self.linearizable


def check_linearizable(history: Iterable[Operation], model: Model[Any]) -> Verdict:
    """Check that concurrent calls returned what they could have returned one at a time.

    `history` lists the calls, and `model` is the correct behavior.

    An operation comes before another one if its end is less than the other's start. At equal times
    both orders are tried, so that a coarse clock causes no false alarm. The operations of one
    client must not overlap. If the end of one equals the start of the next, they keep the order of
    the history, within each partition.

    Raises `InvalidHistory` if an operation ends before it starts, overlaps another one of the same
    client, or is in the history twice. Errors of the model propagate.

    Example:
        from holon_actors.testing import Operation, check_linearizable
        from holon_actors.testing.models import Register

        write = Operation("ada", ("write", 1), result=None, start=0, end=1)
        stale_read = Operation("bob", ("read",), result=0, start=2, end=3)
        assert not check_linearizable([write, stale_read], Register(0))
    """
    operations = list(history)
    OperationHistory(operations)  # checks the whole history, as a client may use many partitions
    searches = [Search(OperationHistory(part), model) for part in _parts(operations, model)]
    failures = []
    for search in searches:
        failed = search.first_impossible()
        if failed is not None:
            failures.append((search.history.returns[failed], failed, search))
    if not failures:
        return _explained(searches)
    operation, failed, search = min(failures, key=lambda failure: failure[0].end or 0)
    return _refuted(operation, failed, search)


def _parts(operations: list[Operation], model: Model[Any]) -> Iterable[list[Operation]]:
    partition: Callable[[Any], Hashable] | None = getattr(model, "partition", None)
    if partition is None:
        return [operations]
    parts: dict[Hashable, list[Operation]] = {}
    for operation in operations:
        parts.setdefault(partition(operation.call), []).append(operation)
    return parts.values()


def _explained(searches: list[Search]) -> Verdict:
    """Return the verdict for a history whose partitions are all linearizable."""
    order = _merged([search.explain_all() for search in searches])
    return Verdict(True, f"one order explains all results, with {len(order)} calls", order)


def _merged(orders: list[list[Operation]]) -> tuple[Operation, ...]:
    """Merge several orders of calls into one. If each order agrees with the times of its calls, so
    does the result.

    Let x end before y starts. All calls before x in the order of x start by the end of x, hence
    before y. Merged by start, these calls and x come before y.
    """
    return tuple(heapq.merge(*orders, key=lambda operation: operation.start))


def _refuted(operation: Operation, failed: int, search: Search) -> Verdict:
    """Return the verdict for an impossible operation, before which `failed` calls have finished."""
    order, result = search.explain_before(failed)
    text = (
        f"no order of calls explains {operation}: the {failed} calls that finished before it in "
        f"its partition can be explained, and in one such order it returns {result!r}"
    )
    if order:
        text += "; that order ends with " + ", ".join(str(op) for op in order[-5:])
    return Verdict(False, text, tuple(order), operation)
