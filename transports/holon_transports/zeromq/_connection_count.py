"""Counts the connections of a listener and finds those that ended without an explanation.

libzmq accepts connections without limit, until the process has no file descriptors left for
anything else. And it ends a connection without giving a reason when the peer sends a frame that
is too large or malformed.
"""

from collections.abc import Callable, Collection


class ConnectionCount:
    """The accepted connections of one listener, by their descriptors."""

    def __init__(self, connections_max: int) -> None:
        self._connections_max = connections_max
        self._open: set[int] = set()
        self._explained: set[int] = set()  # ended by the listener, which logged the reason
        self._refused = 0  # failed handshakes; libzmq does not report their connections
        self._ended: set[int] = set()  # ended without an explanation since the last `ended`

    def __len__(self) -> int:
        return len(self._open)

    def descriptors(self) -> list[int]:
        """Return the descriptors of the open connections."""
        return list(self._open)

    def opened(self, descriptor: int) -> bool:
        """Add a connection. Returns False if there are too many, and it has to be ended."""
        self._open.add(descriptor)
        self._explained.discard(descriptor)
        return len(self._open) <= self._connections_max

    def refused(self) -> None:
        """Record a failed handshake. One of the connections will end because of it."""
        self._refused += 1

    def explain_end(self, descriptor: int) -> None:
        """Record that the reason for the coming end of a connection has been logged."""
        self._explained.add(descriptor)

    def closed(self, descriptor: int) -> None:
        """Remove a connection that has ended."""
        self._open.discard(descriptor)
        if descriptor in self._explained:
            self._explained.discard(descriptor)
        else:
            self._ended.add(descriptor)

    def has_ended(self, descriptor: int) -> bool:
        """Return whether the next call of `ended` will count this connection."""
        return descriptor in self._ended

    def ended(self, active: Collection[int]) -> tuple[int, set[int]]:
        """Return the connections that ended without an explanation since the last call: the number
        of connections without any message, and the descriptors of the others. `active` has the
        descriptors of all connections that have delivered a message.
        """
        ended, self._ended = self._ended, set()
        once_active = {descriptor for descriptor in ended if descriptor in active}
        never_active = len(ended) - len(once_active)
        # Each failed handshake explains one connection that ends without a message. That end comes
        # a moment after the failure, so some failures are kept for the next call.
        unexplained = max(0, never_active - self._refused)
        still_to_end = max(0, self._refused - never_active)
        self._refused = min(still_to_end, len(self._open))
        return unexplained, once_active

    def recount(self, is_open: Callable[[int], bool]) -> None:
        """If the limit is reached, remove connections whose end was not reported."""
        if len(self._open) >= self._connections_max:
            self._open = {descriptor for descriptor in self._open if is_open(descriptor)}
            self._explained &= self._open
