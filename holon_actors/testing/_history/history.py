"""A history of calls, prepared for the search.

The search (`search.py`) looks for one order of the calls that explains all their results. It does
not use times. It sees the sequence of *returns*, the moments at which calls end, and for each
return the calls that are *open*: started, and not returned earlier. If one call starts at the time
at which another returns, the start counts as first.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from holon_actors.testing.errors import InvalidHistory
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.testing._history.history.Operation")
@dataclass(frozen=True)
class Operation:
    """A call of a client, with its result.

    Args:
        client: A hashable value for the client. A client makes one call at a time.
        call: The call, in the form that the model expects.
        result: The result that the client received. Ignored while the call is pending.
        start: The time at which the call was made, by any clock and in any unit.
        end: The time of the result, by the same clock. None if the call is pending: it may have
            happened, may happen later, or never.

    A client whose call stays pending can make no more calls: let it continue under a new name.
    """

    client: Any
    call: Any
    result: Any
    start: float
    end: float | None = None

    def __str__(self) -> str:
        """Return client, call, result and times as a line."""
        outcome = "pending" if self.end is None else f"-> {self.result!r}"
        end = "..." if self.end is None else format(self.end, "g")
        span = f"[{self.start:g}, {end}]"
        return f"{self.client!r}: {self.call!r} {outcome} {span}"


class OperationHistory:
    """Checked operations, sorted by start. An operation is identified by its index in `operations`.

    - `returns`: the completed operations, sorted by end;
    - `returned_at[i]`: the index of operation i in `returns`; for pending ones, `len(returns)`;
    - `open_at[r]`: the operations that are open at return r, in the order of their returns;
    - `bits[i]`: a bit that is unique among operations that are open together;
    - `previous[i]`: the operation of the same client that ends exactly when operation i starts, or
      -1. For such pairs the times alone do not give the order;
    - `awaited`: all operations that are in `previous`;
    - `return_bits[r]`: the bit of the operation of return r.

    Raises `InvalidHistory`.
    """

    def __init__(self, operations: Iterable[Operation]) -> None:
        listed = list(operations)
        object_ids: set[int] = set()
        for operation in listed:
            _check_times(operation)
            if id(operation) in object_ids:
                raise InvalidHistory(operation, "it is in the history twice")
            object_ids.add(id(operation))
        self.operations = sorted(listed, key=lambda op: (op.start, _end(op)))
        self.previous = _previous(self.operations)
        self.awaited = frozenset(self.previous) - {-1}
        # The indexes of the completed operations, in the order of their returns.
        order = sorted(
            (i for i, op in enumerate(self.operations) if op.end is not None),
            key=lambda i: (_end(self.operations[i]), i),
        )
        self.returns = [self.operations[i] for i in order]
        self.returned_at = [len(order)] * len(self.operations)
        for place, i in enumerate(order):
            self.returned_at[i] = place
        self.open_at, self.bits = self._sweep(order)
        self.return_bits = [self.bits[i] for i in order]

    def _sweep(self, order: Sequence[int]) -> tuple[list[tuple[int, ...]], list[int]]:
        """Return `open_at` and `bits`, by a walk through all returns with the set of open
        operations.
        """
        open_now: set[int] = set()
        open_at: list[tuple[int, ...]] = []
        bits = [0] * len(self.operations)
        free: list[int] = []  # the bits of operations that have returned
        next_bit = 1
        started = 0  # the number of operations that have started
        for i in order:
            end = _end(self.operations[i])
            while started < len(self.operations) and self.operations[started].start <= end:
                if free:
                    bits[started] = free.pop()
                else:
                    bits[started] = next_bit
                    next_bit <<= 1
                open_now.add(started)
                started += 1
            open_at.append(tuple(sorted(open_now, key=lambda j: (self.returned_at[j], j))))
            open_now.remove(i)
            free.append(bits[i])
        return open_at, bits


def _end(operation: Operation) -> float:
    return math.inf if operation.end is None else operation.end


def _check_times(operation: Operation) -> None:
    if math.isnan(operation.start) or math.isnan(_end(operation)):
        raise InvalidHistory(operation, "its start or end is not a number")
    if _end(operation) < operation.start:
        raise InvalidHistory(operation, "it ends before it starts")


def _previous(operations: Sequence[Operation]) -> list[int]:
    """Return `OperationHistory.previous`. Raises `InvalidHistory` if a client's calls overlap."""
    latest: dict[Any, int] = {}
    previous = [-1] * len(operations)
    for i, operation in enumerate(operations):
        before = latest.get(operation.client, -1)
        if before >= 0:
            _check_pair(operations[before], operation)
            if operations[before].end == operation.start:
                previous[i] = before
        latest[operation.client] = i
    return previous


def _check_pair(before: Operation, operation: Operation) -> None:
    if before.end is None:
        raise InvalidHistory(operation, f"its client is still waiting for {before}")
    if before.end > operation.start:
        raise InvalidHistory(operation, f"it overlaps another call of the same client, {before}")
