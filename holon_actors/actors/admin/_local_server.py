"""Serves requests at a Unix socket from its own threads, even while the event loop is blocked.

Each request is passed to the event loop. While the server waits for the reply, it checks now and
then that the loop still runs callbacks. If the loop does not, the server builds a reply in its
own thread from the state that it can read there.

Only processes of the same user, or of root, are served. The mode of the directory keeps out other
users, and the server also checks the user of the connection where the operating system reports it.

The server announces its socket with an *entry*, a JSON file in the runtime directory: see
`runtime_folder.py`.
"""

import asyncio
import contextlib
import errno
import os
import selectors
import socket
import struct
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import CancelledError, Future, wait
from typing import Any

from holon_transports import CodecError

from holon_actors.actors.admin.framing import read_blocking, write_blocking
from holon_actors.actors.admin.messages import Refused
from holon_actors.actors.runtime_folder import Place, RuntimeFolderRefused

# A loop that runs no callback for this long counts as blocked.
BLOCKED_S = 0.5
# The same limit if the loop was blocked at the previous request.
_STILL_BLOCKED_S = 0.1
_CONNECTIONS_MAX = 32
_IDLE_S = 600.0  # A connection that is silent for this long is closed.
CHECK_S = 10.0  # The time between two checks that the socket and its entry still exist.
_BACKOFF_S = 0.5  # The pause after a connection could not be accepted.
_NO_DESCRIPTOR = (errno.EMFILE, errno.ENFILE)


class LocalServer:
    """The server of a system's socket, which it announces in the runtime directory. Raises
    `OSError` and `RuntimeFolderRefused`.

    `reply(request)` handles a request on the event loop. While the loop is blocked,
    `respond_blocked(request)` replies on any thread, as far as possible.
    """

    def __init__(
        self,
        name: str,
        endpoint: str | None,
        loop: asyncio.AbstractEventLoop,
        reply: Callable[[Any], Coroutine[Any, Any, Any]],
        respond_blocked: Callable[[Any], Any],
    ) -> None:
        self._name = name
        self._endpoint = endpoint
        self._loop = loop
        self._answer = reply
        self._respond_blocked = respond_blocked
        self._closing = False
        self._lock = threading.Lock()
        self._connections: dict[socket.socket, None] = {}
        # The task of each request on the event loop, and the future for which its thread waits.
        self._tasks: dict[asyncio.Task[Any], Future[Any]] = {}
        self._alive = 0  # The number of running threads.
        # Created by `close`, and set whenever a thread ends.
        self._ended: asyncio.Event | None = None
        self._threads: list[threading.Thread] = []
        # If the process has no file descriptor left, closing this one lets a client be accepted.
        self._spare: socket.socket | None = None
        with contextlib.ExitStack() as opened:
            self._ready = opened.enter_context(selectors.DefaultSelector())
            # Closing `_waker` makes `_woken` readable, which ends `_accept`.
            self._waker, self._woken = map(opened.enter_context, socket.socketpair())
            self._ready.register(self._woken, selectors.EVENT_READ)
            self._place, self._listener = self._listen()
            opened.pop_all()
        self._keep_spare()
        self._start(self._accept, f"holon-admin {self._place.socket.stem}")

    def _listen(self) -> tuple[Place, socket.socket]:
        place = Place(os.getpid())
        with contextlib.ExitStack() as opened:
            listener = opened.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
            opened.callback(place.remove)
            listener.bind(str(place.socket))
            place.socket.chmod(0o600)
            listener.listen(_CONNECTIONS_MAX)
            listener.setblocking(False)
            place.announce(self._name, os.getpid(), self._endpoint)
            self._ready.register(listener, selectors.EVENT_READ)
            opened.pop_all()
        return place, listener

    async def close(self) -> None:
        """Close all connections, and wait until the threads have ended."""
        with self._lock:
            self._closing = True
            self._ended = asyncio.Event()
            for connection in self._connections:
                with contextlib.suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)
        self._waker.close()
        for task in tuple(self._tasks):
            task.cancel()
        while self._alive:
            await self._ended.wait()
            self._ended.clear()
        for thread in self._threads:
            thread.join()  # This returns at once, as the thread has no code left to run.
        self._place.remove()

    # --- threads ---

    def _start(self, target: Callable[..., None], name: str, *args: Any) -> None:
        thread = threading.Thread(target=self._run, name=name, args=(target, *args), daemon=True)
        thread.start()
        self._alive += 1
        self._threads = [other for other in self._threads if other.is_alive()] + [thread]

    def _run(self, target: Callable[..., None], *args: Any) -> None:
        try:
            target(*args)
        finally:
            with self._lock:
                self._alive -= 1
                ended = self._ended
            if ended is not None:
                with contextlib.suppress(RuntimeError):  # The loop has closed, so no `close` waits.
                    self._loop.call_soon_threadsafe(ended.set)

    def _accept(self) -> None:
        """Accept clients until `close`, and recreate the socket's files if they disappear."""
        with self._woken, self._ready:
            while True:
                ready = self._wait(CHECK_S)
                if self._woken in ready:
                    break
                if ready:
                    self._accept_one()
                self._keep_spare()
                if not self._place.is_intact:
                    self._listen_again()
        self._listener.close()
        if self._spare is not None:
            self._spare.close()

    def _wait(self, timeout_s: float) -> list[Any]:
        """Return the sockets that are readable."""
        return [key.fileobj for key, _ in self._ready.select(timeout_s)]

    def _accept_one(self) -> None:
        try:
            self._take(self._listener.accept()[0])
        except BlockingIOError, ConnectionError:
            pass  # The client has disconnected already.
        except OSError as error:
            if error.errno in _NO_DESCRIPTOR and self._spare is not None:
                self._spare.close()
                self._spare = None
                self._accept_one()
                return
            # Pause before the next attempt. The listener is still readable and would end the wait
            # at once, so it is unregistered meanwhile.
            self._ready.unregister(self._listener)
            self._wait(_BACKOFF_S)
            self._ready.register(self._listener, selectors.EVENT_READ)

    def _keep_spare(self) -> None:
        if self._spare is None:
            with contextlib.suppress(OSError):
                self._spare = socket.socket(socket.AF_UNIX)

    def _listen_again(self) -> None:
        """Replace the socket and its entry, after something has removed one of their files."""
        old_place = self._place
        old_listener = self._listener
        with contextlib.suppress(OSError, RuntimeFolderRefused):  # The next check tries again.
            self._place, self._listener = self._listen()
            self._ready.unregister(old_listener)
            old_listener.close()
            old_place.remove()

    def _take(self, connection: socket.socket) -> None:
        """Start a thread for a new connection, or close the connection if it may not be served."""
        connection.setblocking(True)
        with self._lock:
            full = len(self._connections) >= _CONNECTIONS_MAX
            if self._closing or full or not _is_ours(connection):
                connection.close()
                return
            self._connections[connection] = None
            try:
                self._start(self._serve, f"{self._place.socket.stem} attached", connection)
            except RuntimeError:  # The operating system can start no more threads.
                del self._connections[connection]
                connection.close()

    def _serve(self, connection: socket.socket) -> None:
        """Reply to the requests of one connection, one at a time, until it closes."""
        try:
            connection.settimeout(_IDLE_S)
            patience_s = BLOCKED_S
            while True:
                reply, patience_s = self._safe_respond(read_blocking(connection), patience_s)
                self._send(connection, reply)
        except CodecError as error:  # The rest of the stream cannot be trusted.
            with contextlib.suppress(OSError):
                write_blocking(connection, _rejection(error))
        except OSError, EOFError, RuntimeError, CancelledError:
            pass  # The client has disconnected, or the loop has closed, so no reply is possible.
        finally:
            with self._lock:
                self._connections.pop(connection, None)
            connection.close()

    def _send(self, connection: socket.socket, reply: Any) -> None:
        try:
            write_blocking(connection, reply)
        except CodecError as error:  # No part of the reply was sent, so the stream is intact.
            write_blocking(connection, _rejection(error))

    def _safe_respond(self, request: Any, patience_s: float) -> tuple[Any, float]:
        try:
            return self._respond_within(request, patience_s)
        except CancelledError, RuntimeError:
            raise
        except Exception as error:  # noqa: BLE001  # A bug in Holon is reported to the client.
            return _rejection(error), patience_s

    def _respond_within(self, request: Any, patience_s: float) -> tuple[Any, float]:
        """Return the reply, and the value of `patience_s` for the next request.

        The loop counts as blocked if it runs no callback for `patience_s` seconds.
        """
        pending: Future[Any] = Future()
        self._loop.call_soon_threadsafe(self._begin, request, pending)
        while not pending.done():
            alive = threading.Event()
            self._loop.call_soon_threadsafe(alive.set)
            wait((pending,), patience_s)
            if not pending.done() and not alive.is_set():
                pending.cancel()  # A request that has not started must not be carried out later.
                return self._respond_blocked(request), _STILL_BLOCKED_S
        return pending.result(), BLOCKED_S

    # --- on the loop ---

    def _begin(self, request: Any, pending: Future[Any]) -> None:
        if self._closing or not pending.set_running_or_notify_cancel():
            pending.cancel()
            return
        task = self._loop.create_task(self._answer(request))
        self._tasks[task] = pending
        task.add_done_callback(self._done)

    def _done(self, task: asyncio.Task[Any]) -> None:
        pending = self._tasks.pop(task)
        error = CancelledError() if task.cancelled() else task.exception()
        if error is not None:
            pending.set_exception(error)
        else:
            pending.set_result(task.result())


def _rejection(error: Exception) -> Refused:
    return Refused("failed", type(error).__name__, str(error))


def _is_ours(connection: socket.socket) -> bool:
    """Return whether the client runs as this process's user or as root."""
    option = getattr(socket, "SO_PEERCRED", None)
    if option is None:
        return True  # On this platform, only the mode of the directory keeps other users out.
    try:
        credentials = connection.getsockopt(socket.SOL_SOCKET, option, struct.calcsize("3i"))
    except OSError:
        return False  # The client has disconnected already.
    _, uid, _ = struct.unpack("3i", credentials)
    return uid in (0, os.getuid())
