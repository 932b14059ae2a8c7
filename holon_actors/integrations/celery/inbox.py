"""Brings messages from the store's threads to the thread that consumes from a connection."""

import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

# The pool "solo" runs a task while its message is delivered. So after this time, the worker's loop
# gets to send heartbeats and to notice a shutdown.
_TIME_SLICE_S = 0.05

Action = Callable[[], object]


class ActionInbox:
    """The actions that wait for the consuming thread, such as the delivery of a message.

    That thread either calls `run_next`, or runs a *hub*, which is kombu's event loop.
    """

    def __init__(self) -> None:
        self._urgent: deque[Action] = deque()
        self._actions: deque[Action] = deque()
        self._has_actions = threading.Event()
        self._hub: Any = None
        self._sockets: tuple[socket.socket, ...] = ()

    def put(self, actions: Iterable[Action], *, is_urgent: bool = False) -> None:
        """Add actions, from any thread. Urgent ones, such as a revocation, overtake the others."""
        (self._urgent if is_urgent else self._actions).extend(actions)
        self._has_actions.set()
        self._wake_hub()

    def run_next(self, timeout_s: float | None) -> None:
        """Wait for one action, and run it. Raises `TimeoutError`."""
        while True:
            self._has_actions.clear()
            if self._run_one():
                return
            if not self._has_actions.wait(timeout_s):
                raise TimeoutError

    def _run_one(self) -> bool:
        actions = self._urgent or self._actions
        if not actions:
            return False
        actions.popleft()()
        return True

    def attach_to(self, hub: Any) -> None:
        """Have a hub run the actions."""
        self.detach()
        reader, writer = socket.socketpair()
        reader.setblocking(False)
        writer.setblocking(False)
        self._hub = hub
        self._sockets = reader, writer
        hub.add_reader(reader.fileno(), self._on_wakeup, reader)
        self._wake_hub()

    def detach(self) -> None:
        """Leave the hub, if there is one."""
        if self._sockets:
            reader, writer = self._sockets
            self._sockets = ()
            self._hub.remove(reader.fileno())
            reader.close()
            writer.close()

    def _wake_hub(self) -> None:
        sockets = self._sockets
        if sockets:
            _, writer = sockets
            with suppress(OSError):  # The socket is full of wakeups, or has just been closed.
                writer.send(b".")

    def _on_wakeup(self, reader: socket.socket) -> None:
        with suppress(BlockingIOError):
            reader.recv(4_096)
        slice_ends_at = time.monotonic() + _TIME_SLICE_S
        while self._run_one():
            if time.monotonic() > slice_ends_at:
                self._wake_hub()
                return
