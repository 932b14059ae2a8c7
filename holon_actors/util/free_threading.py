"""What differs on free-threaded Python. CONTRIBUTING.md has the rules for shared state."""

import sys
from collections.abc import Callable
from contextvars import Context

# Whether this build can run without the GIL. Asking `sysconfig` would slow down each start.
IS_FREE_THREADED = "free-threading" in sys.version


def is_gil_enabled() -> bool:
    """Return whether the GIL is on. In a free-threaded build, an import can turn it on."""
    return sys._is_gil_enabled()


def start_without_context[T](start: Callable[[], T]) -> T:
    """Call `start`, so that the thread which it starts inherits no context variables.

    On free-threaded Python a new thread gets a copy of its starter's context. A thread that
    outlives a call would thus keep that call's input and result alive.
    """
    if sys.flags.thread_inherit_context:
        return Context().run(start)
    # Sentry patches `Thread.start` to pass its tags on, and finds none in an empty context.
    return start()
