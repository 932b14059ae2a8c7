"""Runs a coroutine until it ends or the user presses Ctrl-C.

The first SIGINT or SIGTERM cancels the coroutine, which can still clean up. The second ends
everything at once: child processes are killed, and the process exits without any clean-up. Plain
signal handlers are used instead of the loop's, because they also run while user code blocks the
loop.
"""

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any, NoReturn, TypeVar

from holon_actors.cli.errors import Interrupted
from holon_actors.util.forks import ParentHandler

T = TypeVar("T")

SIGNALS = (signal.SIGINT, signal.SIGTERM)


def run_interruptible[T](
    body: Coroutine[Any, Any, T],
    notice: str = "cancelling",
    loop_factory: Callable[[], asyncio.AbstractEventLoop] | None = None,
    *,
    is_supervised: bool = False,
    write: Callable[[str], None] | None = None,
) -> T:
    """Run `body` on a new event loop and return its result.

    `notice` tells the user what the first signal has started, and is not printed if it is empty.
    `write` prints it, and must be safe in a signal handler. A process that `is_supervised` ignores
    further signals, because a service manager and its supervisor may each send one.

    Raises Interrupted if a signal ended the run. Errors of `body` pass through.
    """
    interrupts = _Interrupts(notice, write or _write_stderr, is_supervised)
    try:
        with interrupts, _open_runner(loop_factory) as runner:
            return runner.run(interrupts.guard(body))
    except BaseException as error:
        # After a signal, the signal is reported as the reason, whatever the body raises.
        if interrupts.signal_number is None:
            raise
        raise Interrupted(interrupts.signal_number) from error


@contextmanager
def _open_runner(
    loop_factory: Callable[[], asyncio.AbstractEventLoop] | None,
) -> Iterator[asyncio.Runner]:
    """Yield an `asyncio.Runner` whose close also succeeds at a limit of threads."""
    runner = asyncio.Runner(loop_factory=loop_factory)
    try:
        yield runner
    finally:
        try:
            runner.close()
        except RuntimeError as error:
            # asyncio starts a thread to wait for those of `to_thread`. The exit waits for them too.
            if "can't start new thread" not in str(error):
                raise


class _Interrupts(ParentHandler):
    """The signal handlers that are installed while a body runs."""

    def __init__(self, notice: str, write: Callable[[str], None], is_supervised: bool) -> None:
        self._write = write
        self._notice = notice
        self._is_supervised = is_supervised
        self.signal_number: int | None = None  # of the first signal, once it has come
        self._loop: asyncio.AbstractEventLoop | None = None
        self._task: asyncio.Task[Any] | None = None
        self._previous: dict[signal.Signals, Any] = {}  # the handlers to restore

    def __enter__(self) -> None:
        if threading.current_thread() is threading.main_thread():
            for number in SIGNALS:
                self._previous[number] = signal.signal(number, self)

    def __exit__(self, *_: object) -> None:
        for number, handler in self._previous.items():
            if self._is_supervised:
                signal.signal(number, signal.SIG_IGN)
            else:
                signal.signal(number, handler)

    async def guard(self, body: Coroutine[Any, Any, T]) -> T:
        """Await `body` in the task that the first signal cancels."""
        self._loop = asyncio.get_running_loop()
        self._task = asyncio.current_task()
        if self.signal_number is not None:
            body.close()
            raise asyncio.CancelledError
        return await body

    def __call__(self, number: int, frame: FrameType | None) -> None:
        if self.signal_number is not None:
            if self._is_supervised:
                return
            kill_and_exit(128 + number)

        self.signal_number = number
        if self._notice:
            self._write(f"{self._notice}; press Ctrl-C again to exit immediately")
        if self._loop is not None and self._task is not None and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._task.cancel)


def kill_and_exit(code: int) -> NoReturn:
    """Kill all child processes and exit without any clean-up."""
    import psutil  # noqa: PLC0415 - rarely needed

    for child in psutil.Process().children(recursive=True):
        try:
            child.kill()
        except psutil.Error:
            pass  # the child has already ended
    os._exit(code)


def _write_stderr(text: str) -> None:
    # Written to the descriptor directly: a signal may arrive during a buffered write, and the
    # buffer cannot be entered twice.
    try:
        descriptor = sys.__stderr__.fileno() if sys.__stderr__ else 2
        os.write(descriptor, f"{text}\n".encode())
    except OSError:
        pass  # stderr is closed
