"""Calls back on an event loop when a descriptor is readable, on any kind of loop.

The default loop of Windows has no `add_reader`. There a thread of Tornado watches the descriptors,
as pyzmq advises. So an application keeps its own loop, and with that its subprocesses.
"""

import asyncio
from collections.abc import Callable
from contextvars import Context
from functools import partial

from holon_actors.errors import ConfigError

# The attribute in which a loop keeps its `_ReaderThread`.
_THREAD = "holon_reader_thread"


def watch(
    loop: asyncio.AbstractEventLoop, descriptor: int, callback: Callable[[], None], context: Context
) -> Callable[[], object]:
    """Call `callback` in `context` while there is data. Returns a function that ends this."""
    try:
        context.run(loop.add_reader, descriptor, callback)
    except NotImplementedError:
        thread = getattr(loop, _THREAD, None) or _ReaderThread(loop)
        thread.add(descriptor, callback, context)
        return partial(thread.remove, descriptor)
    return partial(loop.remove_reader, descriptor)


class _ReaderThread:
    """Watches the descriptors of one loop, and ends when the last one is removed."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        try:
            from tornado.platform.asyncio import SelectorThread  # noqa: PLC0415  # only on Windows
        except ImportError as error:
            raise ConfigError(
                f"links need an event loop with add_reader, which {type(loop).__name__} lacks; with"
                " QtAsyncio, create a blocking system before QtAsyncio.run, or use qasync; on"
                " Windows, install tornado"
            ) from error

        self._loop = loop
        self._selector = SelectorThread(loop)
        self._descriptors: set[int] = set()
        setattr(loop, _THREAD, self)

    def add(self, descriptor: int, callback: Callable[[], None], context: Context) -> None:
        self._descriptors.add(descriptor)
        # The loop makes the call, because an error in Tornado's own call would end the watching.
        schedule = partial(self._loop.call_soon, callback, context=context)
        self._selector.add_reader(descriptor, schedule)

    def remove(self, descriptor: int) -> None:
        self._descriptors.remove(descriptor)
        self._selector.remove_reader(descriptor)
        if not self._descriptors:
            delattr(self._loop, _THREAD)
            self._selector.close()
