"""The time limits of a task, which its own process enforces.

So they count neither the wait for a process, nor the start of one.
"""

import faulthandler
import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from celery.exceptions import SoftTimeLimitExceeded

HARD_LIMIT_EXIT_CODE = 1  # `faulthandler` exits with this code.
_CLEANUP_S = 0.5


@contextmanager
def hard_limit(seconds: float) -> Iterator[None]:
    """Exit the process if a block of the main thread takes longer.

    As in Celery, the block first gets `SystemExit`, so that a short cleanup runs. The exit after
    that also works while C code holds the GIL.
    """
    has_expired = False

    def expire() -> None:
        nonlocal has_expired
        has_expired = True
        raise SystemExit(HARD_LIMIT_EXIT_CODE)

    with Path(os.devnull).open("wb") as nowhere:
        faulthandler.dump_traceback_later(seconds + _CLEANUP_S, exit=True, file=nowhere)
        previous_handler = signal.getsignal(signal.SIGUSR2) or signal.SIG_DFL
        try:
            with _interrupting(seconds, signal.SIGUSR2, expire):
                yield
        finally:
            if has_expired:
                os._exit(HARD_LIMIT_EXIT_CODE)
            signal.signal(signal.SIGUSR2, previous_handler)
            faulthandler.cancel_dump_traceback_later()


def soft_limit(seconds: float, on_timeout: Callable[[], object]) -> AbstractContextManager[None]:
    """Raise `SoftTimeLimitExceeded` in a block of the main thread if it takes longer.

    It uses SIGUSR1, as Celery does, which leaves SIGALRM to the task.
    """

    def expire() -> None:
        on_timeout()
        raise SoftTimeLimitExceeded

    return _interrupting(seconds, signal.SIGUSR1, expire)


@contextmanager
def _interrupting(seconds: float, number: int, expire: Callable[[], None]) -> Iterator[None]:
    """Call `expire` in the handler of a signal, if the block takes longer."""
    is_in_block = True

    def interrupt(*_: object) -> None:
        if is_in_block:
            expire()

    signal.signal(number, interrupt)
    timer = threading.Timer(seconds, signal.pthread_kill, (threading.get_ident(), number))
    timer.start()
    try:
        yield
    finally:
        is_in_block = False
        timer.cancel()
        timer.join()
