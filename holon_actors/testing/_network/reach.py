"""The cuts and partitions between nodes, as plain data.

A node always reaches itself. There is no list of existing nodes, so that cuts also apply to nodes
that are created later.
"""

from collections.abc import Iterable, Sequence
from itertools import combinations

from holon_actors.errors import ConfigError


class Reach:
    """The pairs of nodes that are cut off. A cut may have one direction only."""

    def __init__(self) -> None:
        self._blocked: set[tuple[str, str]] = set()
        self._isolated: set[str] = set()
        self._excepted: set[tuple[str, str]] = set()  # connected although one node is isolated

    def blocked(self, from_: str, to: str) -> bool:
        """Return True if frames from one node to the other are lost."""
        if from_ == to or not (self._blocked or self._isolated):
            return False
        if (from_, to) in self._blocked:
            return True
        cut_off = from_ in self._isolated or to in self._isolated
        return cut_off and (from_, to) not in self._excepted

    def block(self, from_: Iterable[str], to: Iterable[str]) -> None:
        """Block all frames from the first nodes to the second nodes."""
        receivers = list(to)
        self._blocked |= {(a, b) for a in from_ for b in receivers if a != b}

    def separate(self, groups: Sequence[Iterable[str]]) -> None:
        """Block all frames between nodes of different groups. Raises `ConfigError` if groups
        overlap.
        """
        sets = [set(group) for group in groups]
        for left, right in combinations(sets, 2):
            if left & right:
                raise ConfigError(
                    f"in two groups of a partition: {', '.join(sorted(left & right))}"
                )
            self.block(left, right)
            self.block(right, left)

    def ring(self, nodes: Sequence[str]) -> None:
        """Let each node reach only its neighbours. The first and the last node are neighbours."""
        for place, node in enumerate(nodes):
            near = {node, nodes[place - 1], nodes[(place + 1) % len(nodes)]}
            self.block([node], [other for other in nodes if other not in near])

    def isolate(self, node: str) -> None:
        """Block all frames from and to a node."""
        self._isolated.add(node)
        self._excepted = {pair for pair in self._excepted if node not in pair}

    def mend(self, a: str, b: str) -> None:
        """Connect two nodes again."""
        pairs = {(a, b), (b, a)}
        self._blocked -= pairs
        if a in self._isolated or b in self._isolated:
            self._excepted |= pairs

    def heal(self) -> None:
        """Connect all nodes again."""
        self._blocked.clear()
        self._isolated.clear()
        self._excepted.clear()
