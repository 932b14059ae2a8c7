"""An event loop in its own thread, for calls from other threads that wait for their results."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import Any, ClassVar, Self, TypeVar

from holon_actors.actors import SystemNotRunning
from holon_actors.actors.kernel.construction import release_loop
from holon_actors.errors import HolonError
from holon_actors.util.green_threads import new_event_loop
from holon_actors.util.wire_names import wire_named

__all__ = ["BlockedLoop", "EndedByBlock", "Loop", "client_loop"]

T = TypeVar("T")

# Seconds that the remaining tasks of user code have to end when the loop is closed.
_LAST_GRACE_S = 0.2

_END = object()


@wire_named("holon_actors.blocking._loop.BlockedLoop")
class BlockedLoop(HolonError, RuntimeError):
    """A blocking method was called on the event loop that would have to do the work. Use `await`
    there.
    """

    def __init__(self, name: str) -> None:
        super().__init__(f"{name}: this would block its own event loop; use the async API here")
        self.name = name


class Loop:
    """An event loop in its own thread."""

    # While a `TestEngine` is open: starts a call, and may do other work until it has its result.
    while_waiting: ClassVar[Callable[[Callable[[], Future[Any]]], Future[Any]] | None] = None

    def __init__(self, name: str) -> None:
        self._name = name
        self._loop = new_event_loop()
        self._thread = threading.Thread(
            target=self._serve, name=f"holon-blocking {name}", daemon=True
        )
        self._closing = False
        self._made_in = os.getpid()
        self._thread.start()
        self._thread_id = self._thread.ident

    def _serve(self) -> None:
        while not self._closing:
            # An actor that raises SystemExit has already failed: its supervisor and the caller
            # know. In this thread SystemExit would only end the loop, and all callers would hang.
            with suppress(SystemExit, KeyboardInterrupt):
                self._loop.run_forever()

    def run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the loop and return its result. Raises `BlockedLoop` and
        `SystemNotRunning`.
        """
        try:
            self.check_may_block()
            if self._loop.is_closed():
                raise SystemNotRunning(f"{self._name} has been shut down")
        except HolonError:
            coroutine.close()
            raise
        release_loop()
        start = partial(asyncio.run_coroutine_threadsafe, coroutine, self._loop)
        future = start() if Loop.while_waiting is None else Loop.while_waiting(start)
        try:
            result: T = future.result()
            return result
        except BaseException:
            future.cancel()  # after a Ctrl-C no caller waits for the result
            raise

    @property
    def closed(self) -> bool:
        """True after `close`."""
        return self._loop.is_closed()

    @property
    def forked(self) -> bool:
        """True in a process that was forked from the one with the loop's thread."""
        return os.getpid() != self._made_in

    def check_may_block(self) -> None:
        """Raise `BlockedLoop` on the loop's own thread, and `SystemNotRunning` in a forked
        process.
        """
        if os.getpid() != self._made_in:
            self.check_process()
        if threading.get_ident() == self._thread_id:
            raise BlockedLoop(self._name)

    def check_process(self) -> None:
        """Raise `SystemNotRunning` in a process that was forked from the one with the thread."""
        if self.forked:
            raise SystemNotRunning.after_fork(self._name, self._made_in)

    def call(self, function: Callable[..., T], *args: Any, **kwargs: Any) -> T:
        """Call a function on the loop and return its result."""

        async def calling() -> T:
            return function(*args, **kwargs)

        return self.run(calling())

    def iterate(self, items: AsyncGenerator[T, None]) -> Generator[T, None, None]:
        """Yield the items of a generator that runs on the loop, and close it afterwards."""

        async def next_item() -> Any:
            return await anext(items, _END)

        try:
            while (item := self.run(next_item())) is not _END:
                yield item
        finally:
            if not self.closed:
                self.run(items.aclose())

    def close(self) -> None:
        """End the loop and its thread."""
        if self._loop.is_closed():
            return
        self.run(_cancel_tasks())
        self.run(self._loop.shutdown_asyncgens())
        self._closing = True
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


# By process id, as a fork inherits neither the thread of a loop nor the owner of a lock.
_client_loops: dict[int, Loop] = {}
_locks: dict[int, threading.Lock] = {}


def client_loop() -> Loop:
    """Return the loop that all clients of this process share."""
    pid = os.getpid()
    with _locks.setdefault(pid, threading.Lock()):
        if pid not in _client_loops:
            _client_loops[pid] = Loop("durable client")
        return _client_loops[pid]


async def _cancel_tasks() -> None:
    """Cancel the remaining tasks of user code, as `asyncio.run` does."""
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    if others:
        await asyncio.wait(others, timeout=_LAST_GRACE_S)


class EndedByBlock:
    """Makes `with` end what has a loop, unless an error goes on in a fork of its process."""

    _loop: Loop

    def _end(self, *, failed: bool) -> None:
        raise NotImplementedError

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if kind is None or not self._loop.forked:  # else the first error goes on
            self._end(failed=kind is not None)
