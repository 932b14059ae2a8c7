"""Keeps the program from using anything outside of the simulation while it runs.

In the thread of the simulation, clocks and random sources return values of the simulation, also for
random generators without a seed, and sets of coroutines are processed in a fixed order. Operations
that cannot be simulated raise `RealWorldRefused`: threads, sockets, processes, sleeping, opening
files for writing (but no other use of the disk). Other threads of the process are not affected. The
standard library is restored when the last simulation of the process stops.

Functions written in C, such as `datetime.now()`, cannot be replaced, and neither can functions that
a module has imported by name before (`from time import time`). Operations of the event loop are
rejected in `_loop.fences`.
"""

import asyncio
import builtins
import io
import logging
import os
import random
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import cache
from typing import Any, Self

from holon_actors.testing._kernel import threads
from holon_actors.testing._loop.loop import SimLoop
from holon_actors.testing.errors import RealWorldRefused
from holon_actors.util.loops.asyncio_private import GATHERING_FUTURE

# The value of time.time() at the start of a simulation: 2000-01-01 00:00 UTC.
EPOCH_NS = 946_684_800_000_000_000

_THREADS = "call the function itself, after asyncio.sleep() for the time that it would take"
_SOCKETS = "let nodes communicate by messages, or give the program an in-memory stand-in"
_PROCESSES = "start a task or a node that simulates the process"
_FILES = "write to sim.disk(node), which loses what a real disk would lose"
_WRITING = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_APPEND

_get_ident = threading.get_ident


class Guard:
    """A context manager for each stretch in which a simulation runs.

    `now_ns` returns the time of the running code in nanoseconds. `rng` replaces the random source
    of the operating system, and seeds the `random` module.
    """

    def __init__(self, now_ns: Callable[[], int], rng: random.Random) -> None:
        self.now_ns = now_ns
        self.rng = rng
        # The state of the `random` module that is not in use. Within the `with` block, it is the
        # state of the program outside. Between two blocks, it is the state of the simulation.
        self._global_state: Any = None
        self._outer: Guard | None = None

    def __enter__(self) -> Self:
        outside = random.getstate()
        if self._global_state is None:
            random.seed(self.rng.getrandbits(64))
        else:
            random.setstate(self._global_state)
        self._global_state = outside
        self._outer = _patches.enter(self)
        return self

    def __exit__(self, *exc_info: object) -> None:
        _patches.leave(self._outer)
        inside = random.getstate()
        random.setstate(self._global_state)
        self._global_state = inside


class _Patches:
    """The changes to the standard library. They are made when the first simulation of the process
    starts, and shared by all that run at the same time.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._saved: list[tuple[Any, str, Any]] = []  # owner, name and original value
        self._loggers: list[logging.Logger] = []
        self.active: dict[int, Guard] = {}  # by thread

    def enter(self, guard: Guard) -> Guard | None:
        """Make `guard` the guard of this thread. Returns the guard of an outer simulation, or
        None.
        """
        with self._lock:
            if not self.active:
                self._install()
            outer = self.active.get(_get_ident())
            self.active[_get_ident()] = guard
            return outer

    def leave(self, outer: Guard | None) -> None:
        with self._lock:
            if outer is not None:
                self.active[_get_ident()] = outer
                return
            del self.active[_get_ident()]
            if not self.active:
                self._remove()

    def _install(self) -> None:
        for owner, name, make in _CHANGES:
            if not hasattr(owner, name):  # Windows has no `os.fork`, for example.
                continue
            real = getattr(owner, name)
            self._saved.append((owner, name, real))
            setattr(owner, name, make(real, self.active))
        self._loggers = _loggers()
        for logger in self._loggers:
            logger.addFilter(self._is_outside)

    def _is_outside(self, record: logging.LogRecord) -> bool:
        """Return True if a record of Holon's loggers is to be written. Simulations write none, as
        they have a trace.
        """
        return _get_ident() not in self.active

    def _remove(self) -> None:
        for logger in self._loggers:
            logger.removeFilter(self._is_outside)
        while self._saved:
            setattr(*self._saved.pop())


def _loggers() -> list[logging.Logger]:
    """Return Holon's loggers. All are needed, as a filter does not apply to the records of child
    loggers.
    """
    children = (
        name for name in logging.root.manager.loggerDict if name.startswith("holon_actors.")
    )
    return [logging.getLogger(name) for name in ("holon_actors", *children)]


# Gets the real function and the guards by thread, and returns the replacement.
Make = Callable[[Any, dict[int, Guard]], Any]


def _clock(origin_ns: int, in_seconds: bool) -> Make:
    def make(real: Any, active: dict[int, Guard]) -> Any:
        def read() -> Any:
            guard = active.get(_get_ident())
            if guard is None:
                return real()
            now_ns = origin_ns + guard.now_ns()
            return now_ns / 1e9 if in_seconds else now_ns

        return read

    return make


def _refused(operation: str, instead: str) -> Make:
    def make(real: Any, active: dict[int, Guard]) -> Any:
        def refuse(*args: Any, **options: Any) -> Any:
            if _get_ident() in active:
                raise RealWorldRefused(operation, instead)
            return real(*args, **options)

        return refuse

    return make


def _sleep(real: Any, active: dict[int, Guard]) -> Any:
    def sleep(seconds: float) -> None:
        if _get_ident() in active:
            threads.sleep(seconds)
        else:
            real(seconds)

    return sleep


def _future_outcome(real: Any, active: dict[int, Guard]) -> Any:
    """Let an actor on a simulated thread wait for a future, such as that of `ask_future`."""

    def outcome(self: Future[Any], timeout: float | None = None) -> Any:
        if _get_ident() in active and not self.done() and threads.can_block():
            threads.wait_for(self, timeout)
        return real(self, timeout)

    return outcome


def _urandom(real: Any, active: dict[int, Guard]) -> Any:
    def urandom(size: int) -> bytes:
        guard = active.get(_get_ident())
        return real(size) if guard is None else guard.rng.randbytes(size)

    return urandom


def _seed(real: Any, active: dict[int, Guard]) -> Any:
    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        guard = active.get(_get_ident())
        if a is None and guard is not None:
            a = guard.rng.getrandbits(64)
        real(self, a, version)

    return seed


def _global_seed(real: Any, active: dict[int, Guard]) -> Any:
    def seed(a: Any = None, version: int = 2) -> None:
        guard = active.get(_get_ident())
        if a is None and guard is not None:
            a = guard.rng.getrandbits(64)
        real(a, version)

    return seed


def _as_completed(real: Any, active: dict[int, Guard]) -> Any:
    """Turn coroutines into tasks in their order, before asyncio puts them into a set."""

    def as_completed(fs: Any, *, timeout: float | None = None) -> Any:
        if _get_ident() in active and not (asyncio.isfuture(fs) or asyncio.iscoroutine(fs)):
            fs = [asyncio.ensure_future(f) for f in dict.fromkeys(fs)]
        return real(fs, timeout=timeout)

    return as_completed


def _gathering_future(real: Any, active: dict[int, Guard]) -> Any:
    """Give the result of `asyncio.gather` a hash that does not depend on its memory address, as
    `asyncio.wait` puts it into a set. It is the one future that asyncio does not get from the loop.
    """

    def create(children: Any, *, loop: asyncio.AbstractEventLoop) -> Any:
        if not isinstance(loop, SimLoop):
            return real(children, loop=loop)
        return _numbered(real)(children, loop)

    return create


@cache
def _numbered(future_class: Any) -> Any:
    """Return a subclass of the futures of `gather` that uses a number of the loop as its hash."""

    class GatheringFuture(future_class):  # type: ignore[misc]
        def __init__(self, children: Any, loop: SimLoop) -> None:
            self._number = next(loop.gather_numbers)
            super().__init__(children, loop=loop)

        def __hash__(self) -> int:
            return self._number

    return GatheringFuture


def _open(real: Any, active: dict[int, Guard]) -> Any:
    def open_(file: Any, mode: str = "r", *args: Any, **options: Any) -> Any:
        if _get_ident() in active and set(mode) & set("wax+") and _is_of_the_program(file):
            raise RealWorldRefused(f"open({os.fspath(file)!r}, {mode!r})", _FILES)
        return real(file, mode, *args, **options)

    return open_


def _os_open(real: Any, active: dict[int, Guard]) -> Any:
    def open_(path: Any, flags: int, *args: Any, **options: Any) -> Any:
        if _get_ident() in active and flags & _WRITING and _is_of_the_program(path):
            raise RealWorldRefused(f"os.open({os.fspath(path)!r})", _FILES)
        return real(path, flags, *args, **options)

    return open_


def _is_of_the_program(file: Any) -> bool:
    """Return True for a file that the program opens. False for Python's own cache files, and for
    descriptors that are already open.
    """
    return not isinstance(file, int) and "__pycache__" not in os.fsdecode(file)


_CHANGES: tuple[tuple[Any, str, Make], ...] = (
    (time, "time", _clock(EPOCH_NS, in_seconds=True)),
    (time, "time_ns", _clock(EPOCH_NS, in_seconds=False)),
    (time, "monotonic", _clock(0, in_seconds=True)),
    (time, "monotonic_ns", _clock(0, in_seconds=False)),
    (time, "perf_counter", _clock(0, in_seconds=True)),
    (time, "perf_counter_ns", _clock(0, in_seconds=False)),
    (time, "sleep", _sleep),
    (Future, "exception", _future_outcome),
    (Future, "result", _future_outcome),
    (os, "urandom", _urandom),
    (random, "_urandom", _urandom),
    (random.Random, "seed", _seed),
    (random, "seed", _global_seed),
    (asyncio, "as_completed", _as_completed),
    (threading.Thread, "start", _refused("a thread", _THREADS)),
    (socket.socket, "__init__", _refused("a socket", _SOCKETS)),
    (subprocess.Popen, "__init__", _refused("a process", _PROCESSES)),
    (os, "fork", _refused("os.fork", _PROCESSES)),
    (os, "system", _refused("os.system", _PROCESSES)),
    (os, "posix_spawn", _refused("os.posix_spawn", _PROCESSES)),
    (builtins, "open", _open),
    (io, "open", _open),
    (os, "open", _os_open),
)
if hasattr(asyncio.tasks, GATHERING_FUTURE):
    _CHANGES += ((asyncio.tasks, GATHERING_FUTURE, _gathering_future),)

_patches = _Patches()
