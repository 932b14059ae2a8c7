"""Waits for sockets in a thread: with `select.poll`, or on Windows with `select.select`.

The module `selectors` would hide that difference, but adds Python calls to each statement of a
store.
"""

import select

READABLE: int = getattr(select, "POLLIN", 1)
WRITABLE: int = getattr(select, "POLLOUT", 4)


class _SelectPoll:
    """Has those methods of `select.poll` that the stores use."""

    def __init__(self) -> None:
        self._events: dict[int, int] = {}

    def register(self, socket: int, events: int) -> None:
        self._events[socket] = events

    modify = register

    def poll(self, timeout_ms: float) -> list[int]:
        """Return the sockets that are ready, or none after the timeout."""
        readers = [socket for socket, events in self._events.items() if events & READABLE]
        writers = [socket for socket, events in self._events.items() if events & WRITABLE]
        readable, writable, failed = select.select(readers, writers, writers, timeout_ms / 1000)
        return readable + writable + failed


def new_poll() -> select.poll | _SelectPoll:
    """Return an object that waits for the sockets which are registered with it."""
    return select.poll() if hasattr(select, "poll") else _SelectPoll()
