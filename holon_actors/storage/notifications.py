"""Notifications between the processes of a store. They only save time: any may be lost, late or
repeated. A notification has eight bits, its *signals*, whose meaning is up to its users.

A *channel* is where notifications arrive: a connection to PostgreSQL, or a watched file for SQLite.
A `Listener` reads the channel in a thread, and calls its callbacks.
"""

import os
import socket
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Protocol, TypeGuard

from holon_actors.errors import HolonError
from holon_actors.storage._socket_polls import READABLE, new_poll
from holon_actors.util.free_threading import start_without_context
from holon_actors.util.loops.green_threads import halt_if_forked

# The signal that a listener gets when it has connected or lost its connection, and so may have
# missed any notification.
MISSED = 1 << 8

_RETRY_S = 0.5  # the delay before a lost channel is opened again
# A silent channel is read at this interval all the same. The read fails if the channel no longer
# leads to the store, as when its file was deleted, and the channel is then opened again.
_CHECK_S = 2.0
# After this long without a callback, the thread ends and closes its channel.
_UNUSED_S = 30.0
_CLOSE_S = 0.5  # the longest wait for the thread to end

Callback = Callable[[int], None]


class NotifyingStore(Protocol):
    """A store with notifications. Any thread may use it."""

    @property
    def is_listening(self) -> bool:
        """True while notifications are expected to arrive."""

    def notify(self, signals: int) -> None:
        """Send a notification to all processes, without waiting."""

    def listen(self, callback: Callback) -> Callable[[], None]:
        """Call back in any thread with each notification, until the result is called."""


def can_notify(store: object) -> TypeGuard[NotifyingStore]:
    """Return whether a store has notifications."""
    return hasattr(store, "listen") and hasattr(store, "notify")


class Channel(Protocol):
    """Where notifications arrive. Its methods raise `OSError`, or the errors of `Store`."""

    def fileno(self) -> int: ...
    def close(self) -> None: ...

    def take_signals(self) -> int:
        """Return the signals of all notifications that have arrived, without waiting."""


# The argument returns True once the store is closed. The result is None if there is no channel.
OpenChannel = Callable[[Callable[[], bool]], Channel | None]


class Listener:
    """Keeps a channel open in a thread of one process, for as long as it is used."""

    def __init__(self, open_channel: OpenChannel) -> None:
        self.pid = os.getpid()
        self.is_listening = False
        self._open_channel = open_channel
        self._callbacks: dict[object, Callback] = {}
        self._used_at = 0.0  # when a callback was last removed
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None
        # One end of a socket pair. Shutting it down wakes the thread, which waits at the other end.
        # A thread runs only for as long as this is the socket that it was started with.
        self._stopper: socket.socket | None = None
        self._has_channel = True  # False once the store has turned out to have no channel
        # Whether `close` was called since the last `add`.
        self._is_closed = False

    def add(self, callback: Callback) -> Callable[[], None]:
        """See `NotifyingStore.listen`."""
        token = object()
        with self._lock:
            self._is_closed = False
            self._callbacks[token] = callback
            if self._thread is None and self._has_channel:
                with suppress(OSError, RuntimeError):  # no descriptor or thread is left
                    self._start()

        def remove() -> None:
            self._used_at = time.monotonic()
            self._callbacks.pop(token, None)
            if self._is_closed and not self._callbacks:
                self.stop()

        return remove

    def _start(self) -> None:
        stopper, stopped = socket.socketpair()  # `stop` uses the first, the thread polls the second
        thread = threading.Thread(
            target=self._run, args=(stopper, stopped), name="holon-store-listener", daemon=True
        )
        self._stopper = stopper
        start_without_context(thread.start)
        self._thread = thread

    def stop(self) -> None:
        """End the thread soon. Takes no lock, as a finalizer may call it anywhere."""
        stopper = self._stopper
        self._stopper = None
        self._thread = None
        self.is_listening = False
        if stopper is not None and self.pid == os.getpid():
            with suppress(OSError):
                stopper.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """End the thread, now or when its last user stops listening."""
        with self._lock:
            self._is_closed = True
            thread = None if self._callbacks else self._thread
            if thread is not None:
                self.stop()
        if thread is not None:
            thread.join(_CLOSE_S)

    def _run(self, stopper: socket.socket, stopped: socket.socket) -> None:
        """Open the channel and listen, again after each failure, until the thread is not needed."""
        with stopper, stopped:
            while self._is_needed(stopper):
                with suppress(OSError, HolonError):
                    channel = self._open_channel(lambda: self._stopper is not stopper)
                    if channel is None:
                        self._has_channel = False
                        return
                    with closing(channel):
                        self._listen(channel, stopper, stopped)
                self._wait(_RETRY_S, stopped)

    def _listen(self, channel: Channel, stopper: socket.socket, stopped: socket.socket) -> None:
        self.is_listening = self._stopper is stopper
        try:
            self._deliver(MISSED)
            while self._is_needed(stopper):
                self._wait(min(_CHECK_S, _UNUSED_S), stopped, channel)
                signals = channel.take_signals()
                if signals:
                    self._deliver(signals)
        finally:
            if self._stopper is stopper:
                self.is_listening = False
                self._deliver(MISSED)

    def _is_needed(self, stopper: socket.socket) -> bool:
        """Return whether the thread with this `stopper` should go on. Stops it if it has had no
        callbacks for a while.
        """
        with self._lock:
            is_unused = not self._callbacks and time.monotonic() - self._used_at >= _UNUSED_S
            if is_unused and self._stopper is stopper:
                self.stop()
            return self._stopper is stopper

    def _wait(self, timeout_s: float, *sources: Channel | socket.socket) -> None:
        poll = new_poll()
        for source in sources:
            poll.register(source.fileno(), READABLE)
        poll.poll(timeout_s * 1000)
        halt_if_forked(self.pid)

    def _deliver(self, signals: int) -> None:
        for callback in self._callbacks.copy().values():
            callback(signals)
