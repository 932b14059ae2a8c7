"""The constructor of an actor on a thread, which runs in that thread while `spawn` waits.

`spawn` waits because it raises what the constructor raises. On the event loop it must not wait for
a constructor that needs the event loop itself, as both would wait for ever. Each function that
blocks its thread until the event loop has done something therefore calls `release_loop` first. This
ends the wait of a `spawn` on the event loop, and the supervisor then gets the exception.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextvars import ContextVar

_running: ContextVar[Construction | None] = ContextVar("holon_construction", default=None)


class Construction:
    """The first call of an actor's constructor."""

    __slots__ = ("_ended", "_progress", "_settled", "error", "supervised")

    def __init__(self) -> None:
        self._ended = False
        self._progress = threading.Event()  # it has ended, or needs the event loop
        self._settled = threading.Event()
        self.error: BaseException | None = None
        self.supervised = False  # no caller waits: an exception is for the supervisor

    def run(self, build: Callable[[], object]) -> None:
        """Call the constructor, in the actor's thread."""
        token = _running.set(self)
        try:
            build()
        except BaseException as error:  # noqa: BLE001  # for `spawn` or the supervisor
            self.error = error
        finally:
            _running.reset(token)
            self._ended = True
            self._progress.set()

    def wait_on_loop(self) -> bool:
        """Wait on the event loop. Returns False if the constructor needs the event loop."""
        self._progress.wait()
        return self._ended

    def wait(self) -> None:
        """Wait on another thread, until `settle`."""
        self._settled.wait()

    def settle(self) -> None:
        """Note that the event loop has dealt with the end of the constructor."""
        self._settled.set()

    @property
    def settled(self) -> bool:
        """True after `settle`."""
        return self._settled.is_set()


def release_loop() -> None:
    """Call this before a wait for the event loop. If this is the constructor of an actor on a
    thread, a `spawn` that waits for it on the event loop returns.
    """
    construction = _running.get()
    if construction is not None:
        construction._progress.set()
