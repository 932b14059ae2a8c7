"""Computes the changes between the sets of nodes that a watcher gets.

Most sources list all nodes each time, but `Discovery.watch` has to yield only what has changed.
"""

from collections.abc import Iterable

from holon_actors.mesh.discovery.base import Change, NodeAddress


class ToldNodes:
    """The nodes that one watcher was notified of last."""

    def __init__(self) -> None:
        self._nodes: dict[str, NodeAddress] | None = None

    def change_to(self, nodes: Iterable[NodeAddress]) -> Change | None:
        """Return the change from the last set of nodes to this one, or None if they are equal. The
        first set is always a change, even if it is empty.
        """
        before = self._nodes
        after = {node.url: node for node in nodes}
        self._nodes = after
        if before is None:
            return Change(tuple(after.values()))
        added = tuple(node for url, node in after.items() if before.get(url) != node)
        removed = tuple(url for url in before if url not in after)
        return Change(added, removed) if added or removed else None
