"""Lets a stream keep the engine's thread in which its resources were opened.

Some resources, such as a connection of `sqlite3`, work only in the thread that has opened them. But
a returned stream is read after its function has ended, by any thread. The opening thread cannot
return to its pool meanwhile, as its next call might wait for a lock that the stream has. So the
pool gets a successor, and the old thread is *reserved*: it runs the code of its streams until all
are closed, and then ends.
"""

import sys
import threading
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any

_of_thread = threading.local()


class PoolThread:
    """The calling thread, which is one of an engine's, and the streams that keep it."""

    def __init__(self) -> None:
        self._thread = threading.current_thread()
        self._streams: set[int] = set()  # Only ids are stored, so that no stream is kept alive.
        self._inbox: SimpleQueue[Callable[[], object]] = SimpleQueue()
        self.is_reserved = False
        _of_thread.current = self

    @staticmethod
    def find_current() -> PoolThread | None:
        """Return the calling thread, or None if it is not an engine's."""
        return getattr(_of_thread, "current", None)

    def keep(self, stream: object) -> None:
        """Note that a stream needs this thread until `release`."""
        self._streams.add(id(stream))

    def release(self, stream: object) -> None:
        """Undo `keep`. Any thread may call this."""
        self._streams.discard(id(stream))
        if self.is_reserved:
            self._inbox.put(int)  # This wakes `serve_streams`.

    def reserve_if_kept(self) -> bool:
        """Return whether the thread must leave its pool. Call this before a result is passed on."""
        self.is_reserved = bool(self._streams)
        return self.is_reserved

    def serve_streams(self) -> None:
        """Do the work of the streams, until the last one is closed."""
        while self._streams:
            self._inbox.get()()

    def run(self, function: Callable[..., Any], *args: Any) -> Any:
        """Call a function in this thread if that is reserved, and otherwise in the calling one."""
        # Before it is reserved, the thread may be waiting for the caller.
        can_serve = self.is_reserved and self._thread.is_alive() and not sys.is_finalizing()
        if not can_serve or threading.current_thread() is self._thread:
            return function(*args)
        outcomes: SimpleQueue[tuple[Any, BaseException | None]] = SimpleQueue()

        def work() -> None:
            try:
                outcomes.put((function(*args), None))
            except BaseException as error:  # noqa: BLE001  # The calling thread raises it.
                outcomes.put((None, error))

        self._inbox.put(work)
        result, failure = outcomes.get()
        if failure is None:
            return result
        try:
            raise failure
        finally:
            del failure  # Its traceback refers to this frame, so they would form a cycle.
