"""Decides which coordinators a worker dials, besides those in its `join`.

Replicated coordinators send each worker the addresses of their members. The worker must dial a
replacement, as that may become the leader. But `join` may omit members on purpose, for example
those that do not know the worker's key. So in a group that never changes, nothing is added.
"""

from collections.abc import Sequence

from holon_actors.actors.remote.endpoints import endpoint_text


class DialledCoordinators:
    """The addresses that a worker dials. It never gives one up, as a list may be out of date."""

    def __init__(self, join: Sequence[str]) -> None:
        self._joined = frozenset(map(endpoint_text, join))
        self._dialled = set(self._joined)
        self._omitted: set[str] | None = None  # The first list of members decides these.

    def add_members(self, urls: Sequence[str]) -> list[str]:
        """Record a list of the members, and return the addresses that are to be dialled now."""
        members = {endpoint_text(url): url for url in urls}
        if self._dialled.isdisjoint(members):
            # The worker uses a proxy or other names, so these addresses may lead elsewhere for it.
            return []
        if not self._joined.issubset(members):
            self._omitted = set()  # A member of `join` has left, and any other may have its place.
        elif self._omitted is None:
            self._omitted = members.keys() - self._joined
        known = self._dialled | self._omitted
        added = {endpoint: url for endpoint, url in members.items() if endpoint not in known}
        self._dialled.update(added)
        return list(added.values())
