"""Lets `spawn` wait for the constructor of an actor on a thread, without a deadlock.

The constructor runs in the actor's thread. `spawn` waits for it, in order to raise its error. But
if `spawn` blocks the event loop, and the constructor needs that loop, both would wait forever. So
every function that blocks its thread on the event loop calls `release_loop` first. `spawn` then
returns early, and a later error of the constructor goes to the supervisor.
"""

import threading
from collections.abc import Callable
from contextvars import ContextVar

_running: ContextVar[Construction | None] = ContextVar("holon_construction", default=None)


class Construction:
    """The first call of an actor's constructor."""

    __slots__ = ("_ended", "_progress", "_settled", "error", "supervised")

    def __init__(self) -> None:
        self._ended = False  # Whether the constructor has returned or raised.
        self._progress = threading.Event()  # Set when the constructor ends or needs the event loop.
        self._settled = threading.Event()  # Set when the event loop has dealt with that end.
        self.error: BaseException | None = None
        self.supervised = False  # True once `spawn` has returned, so the supervisor gets the error.

    def run(self, build: Callable[[], object]) -> None:
        """Call the constructor, in the actor's thread."""
        token = _running.set(self)
        try:
            build()
        except BaseException as error:  # noqa: BLE001  # `spawn` or the supervisor gets it.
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
    """If the caller is a constructor for which `spawn` blocks the event loop, end that wait.

    Call this before blocking a thread until the event loop has done something.
    """
    construction = _running.get()
    if construction is not None:
        construction._progress.set()
