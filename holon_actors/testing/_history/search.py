"""The search for an order of calls that explains a history.

The search is depth-first: it adds one call at a time to the order, and applies it to a *model*,
which says what the call should return. A *return* is the end of a call. Returns are numbered by
time, and a call is *open* from its start to its return.

The set of calls already in the order grows to the length of the history. To keep it small, the
search stores only a number `front` and a bit mask. All calls that returned before return number
`front` are in the set, and the mask marks the members among the calls open at that return. No
further call can be in the set, as a call can only be added after all calls that returned before its
start.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from holon_actors.testing._history.history import Operation, OperationHistory

if TYPE_CHECKING:
    from holon_actors.testing.linearizability import Model

# A node of the search is the front, the mask and the state of the model. It is a plain tuple,
# because a search makes millions of them.
_Node = tuple[int, int, Any]


class Search:
    """Searches for an order of the calls in `history` that gives the recorded results with `model`,
    for the whole history or up to a return.
    """

    def __init__(self, history: OperationHistory, model: Model[Any]) -> None:
        self.history = history
        self._model = model
        self._full_order: list[int] | None = None  # an order for the whole history, once found

    def first_impossible(self) -> int | None:
        """Return the number of the first return that no order explains, or None if there is an
        order for the whole history.
        """
        goal = len(self.history.returns)
        self._full_order, reached = self._run(goal)
        if self._full_order is not None:
            return None
        # The search had to match the results of all calls, including calls still open at return
        # `reached`. Without those results, the returns up to `reached` may have an order. If the
        # first n returns have no order, more returns never give them one: bisect for the least n.
        low = reached
        high = goal - 1
        probe = low
        while low < high:
            if self._run(probe + 1)[0] is None:
                high = probe
            else:
                low = probe + 1
            probe = (low + high) // 2
        return low

    def explain_all(self) -> list[Operation]:
        """Return the order found by `first_impossible`, if that has returned None."""
        assert self._full_order is not None
        return [self.history.operations[i] for i in self._full_order]

    def explain_before(self, failed: int) -> tuple[list[Operation], Any]:
        """Return an order of the calls that returned before `failed`, and the result of `failed` in
        it.
        """
        order, _ = self._run(failed)
        assert order is not None
        operation = self.history.returns[failed]
        state = self._model.initial()
        results = {}  # by the id of the operation
        for i in order:
            applied = self.history.operations[i]
            state, results[id(applied)] = self._model.apply(state, applied.call)
        if id(operation) in results:
            answer = results[id(operation)]
        else:
            _, answer = self._model.apply(state, operation.call)
        return [self.history.operations[i] for i in order], answer

    def _run(self, goal: int) -> tuple[list[int] | None, int]:
        """Return an order that explains the first `goal` returns, or None, and the furthest return
        that was reached.

        Calls that return later count as pending.
        """
        open_at = self.history.open_at
        node: _Node = (0, 0, self._model.initial())
        if goal == 0:
            return [], 0
        memo = _Memo()
        furthest = 0
        order: list[int] = []
        # For each call in `order`: the candidates left to try in its place, and the node before it.
        path: list[tuple[Iterator[int], _Node]] = []
        candidates = iter(open_at[0])
        while True:
            for i in candidates:
                after = self._step(i, node, goal)
                if after is not None and memo.add(after):
                    break
            else:
                # No candidate can be next, so take back the last call of the order.
                if not path:
                    return None, furthest
                candidates, node = path.pop()
                order.pop()
                continue
            order.append(i)
            if after[0] >= goal:
                return order, goal
            path.append((candidates, node))
            node = after
            furthest = max(furthest, node[0])
            candidates = iter(open_at[node[0]])

    def _step(self, i: int, node: _Node, goal: int) -> _Node | None:
        """Return the node after adding operation `i` to the order, or None if it cannot be next."""
        front, mask, state = node
        history = self.history
        bit = history.bits[i]
        if mask & bit or not self._may_come_next(i, front, mask):
            return None
        operation = history.operations[i]
        after, result = self._model.apply(state, operation.call)
        if history.returned_at[i] < goal:
            if result != operation.result:
                return None
        elif i not in history.awaited and after == state:
            return None  # a pending call without effect is never needed in the order
        mask |= bit
        # Move the front past the returns whose calls are in the order, and clear their bits.
        returned = history.return_bits
        while front < goal and mask & returned[front]:
            mask ^= returned[front]
            front += 1
        return front, mask, after

    def _may_come_next(self, i: int, front: int, mask: int) -> bool:
        """Return whether the client's call just before operation `i` is in the order already."""
        previous = self.history.previous[i]
        if previous < 0 or self.history.returned_at[previous] < front:
            return True
        return bool(mask & self.history.bits[previous])


class _Memo:
    """The nodes that the search has entered. Unhashable states are compared one by one."""

    def __init__(self) -> None:
        self._hashed: set[_Node] = set()
        self._compared: dict[tuple[int, int], list[Any]] = {}

    def add(self, node: _Node) -> bool:
        """Add a node. Returns True if it is new."""
        try:
            if node in self._hashed:
                return False
            self._hashed.add(node)
        except TypeError:
            front, mask, state = node
            states = self._compared.setdefault((front, mask), [])
            if state in states:
                return False
            states.append(state)
        return True
