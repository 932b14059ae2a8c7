"""Flushes files outside of the event loop: by the kernel where possible, else in threads.

Linux accepts a flush as an asynchronous operation and signals its end on a file descriptor. A
thread would have to be woken and would take the interpreter's lock twice, which costs more than a
flush of a fast device. Threads are used where the kernel, the container or the file system does not
support asynchronous flushes.

To *flush* a file is to wait until its data is on the device (`fsync`). `os_disk.py` uses a
`Flusher` for that.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Protocol, TypeAlias

from holon_actors.storage.background import run_in_thread
from holon_actors.util.posix import IS_POSIX

if IS_POSIX:  # Elsewhere no `OsDisk` can be made.
    import fcntl

if TYPE_CHECKING:
    from caio.abstract import AbstractOperation
    from caio.linux_aio import Context


# Called when a flush has ended, with its `errno`, or 0 if it succeeded.
Ended: TypeAlias = Callable[[int], None]

_THREADS_MAX = 4  # the most flushes that run at the same time in threads
_QUEUED_MAX = 64  # the most flushes that run at the same time in the kernel
# The result is masked to get an errno, as some versions of caio return it without its sign.
_ERRNO_MASK = 0xFFFF


class Flusher(Protocol):
    """Flushes files for one event loop."""

    loop: asyncio.AbstractEventLoop

    def begin(self, fd: int, names: bool, ended: Ended) -> None:
        """Start flushing a file, or a directory if `names`. `ended` is called in a later iteration
        of the event loop.
        """
        ...

    def close(self) -> None:
        """Accept no more flushes. Flushes that are running still end."""
        ...


def flusher_of(loop: asyncio.AbstractEventLoop) -> Flusher:
    """Return a `KernelFlusher` if the kernel supports asynchronous flushes, else a
    `ThreadFlusher`.
    """
    try:
        from caio.linux_aio import Context  # noqa: PLC0415  # exists on Linux only

        return KernelFlusher(loop, Context(_QUEUED_MAX))
    except ImportError, OSError, SystemError:
        # Not Linux, forbidden in this container, or all of the system's queues are in use.
        return ThreadFlusher(loop)


class ThreadFlusher:
    """Flushes files in threads."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._pool = ThreadPoolExecutor(_THREADS_MAX, thread_name_prefix="holon-sync")

    def begin(self, fd: int, names: bool, ended: Ended) -> None:
        """Start a flush in a thread."""
        running = run_in_thread(self._pool, lambda: flush(fd, names))
        running.add_done_callback(lambda done: ended(done.result()))

    def close(self) -> None:
        """Accept no more flushes."""
        self._pool.shutdown(wait=False)


class KernelFlusher:
    """Flushes files in the kernel, and in threads those that the kernel does not accept."""

    def __init__(self, loop: asyncio.AbstractEventLoop, context: Context) -> None:
        self.loop = loop
        self._context: Context | None = context
        # The flushes in the kernel, by their ids.
        self._running: dict[int, tuple[AbstractOperation, Ended]] = {}
        self._last_id = 0
        self._finished: deque[tuple[Ended, int]] = deque()  # callbacks to call, with the errno
        self._threads = ThreadFlusher(loop)  # starts no thread until the kernel rejects a flush
        self._closed = False
        loop.add_reader(context.fileno, self._wake)

    def begin(self, fd: int, names: bool, ended: Ended) -> None:
        """Start a flush in the kernel, or in a thread if the kernel rejects it."""
        from caio.linux_aio import Operation  # noqa: PLC0415  # exists on Linux only

        assert self._context is not None, "it is closed"
        operation = Operation.fsync(fd) if names else Operation.fdsync(fd)
        self._last_id += 1
        operation.set_callback(partial(self._ended, self._last_id))
        self._running[self._last_id] = operation, ended
        try:
            taken = self._context.submit(operation)
        except Exception:  # noqa: BLE001
            # The queue is full, or the file is bad. In the latter case the thread reports the
            # error.
            taken = 0
        if not taken:
            del self._running[self._last_id]
            self._threads.begin(fd, names, ended)

    def close(self) -> None:
        """Accept no more flushes, and release the kernel's queue once the last one has ended."""
        self._closed = True
        self._threads.close()
        self._release()

    def _wake(self) -> None:
        """Collect the flushes that the kernel has finished, and call their callbacks."""
        if self._context is None:
            return
        try:
            self._context.poll()
        except BlockingIOError:
            pass  # the events were already taken by the previous call
        try:
            self._context.process_events()
        except InterruptedError:
            self.loop.call_soon(self._wake)
        self._call_back()

    def _ended(self, number: int, result: int) -> None:
        """Note the result of the flush with the id `number`. This is the callback of caio."""
        # `_call_back` calls `ended` later: caio would swallow its exception and drop the results
        # of other flushes.
        _, ended = self._running.pop(number)
        self._finished.append((ended, -result & _ERRNO_MASK))

    def _call_back(self) -> None:
        """Call the callbacks of finished flushes. If one raises, the rest follow in the next
        iteration of the event loop.
        """
        if self._closed:
            self._release()
        try:
            while self._finished:
                ended, error_number = self._finished.popleft()
                ended(error_number)
        finally:
            if self._finished:
                self.loop.call_soon(self._call_back)

    def _release(self) -> None:
        if self._context is not None and not self._running:
            self.loop.remove_reader(self._context.fileno)
            self._context = None  # deleting the context closes it


def flush(fd: int, names: bool = False) -> int:
    """Flush a file, or a directory if `names`, and wait. Returns the errno, or 0 on success."""
    try:
        full = getattr(fcntl, "F_FULLFSYNC", None)
        if full is not None:
            _flush_fully(fd, full)
        elif names:
            os.fsync(fd)
        else:
            os.fdatasync(fd)  # writes the file's size, but not its timestamps
    except OSError as error:
        return error.errno or errno.EIO
    return 0


def _flush_fully(fd: int, command: int) -> None:
    """Flush on macOS, where a plain fsync stops at the drive's own cache. Some file systems, such
    as network ones, support only the plain fsync.
    """
    try:
        fcntl.fcntl(fd, command)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        os.fsync(fd)
