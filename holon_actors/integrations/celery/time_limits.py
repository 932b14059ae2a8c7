"""The time limits of a task, which its own process enforces.

So they count neither the wait for a process, nor the start of one.
"""

from __future__ import annotations

import faulthandler
import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from celery.exceptions import SoftTimeLimitExceeded

HARD_LIMIT_EXIT_CODE = 1  # `faulthandler` exits with this code.


@contextmanager
def hard_limit(seconds: float) -> Iterator[None]:
    """Exit the process if the block takes longer. This also works while C code holds the GIL."""
    with Path(os.devnull).open("wb") as nowhere:
        faulthandler.dump_traceback_later(seconds, exit=True, file=nowhere)
        try:
            yield
        finally:
            faulthandler.cancel_dump_traceback_later()


@contextmanager
def soft_limit(seconds: float, on_timeout: Callable[[], object]) -> Iterator[None]:
    """Raise `SoftTimeLimitExceeded` in a block of the main thread if it takes longer.

    It uses SIGUSR1, as Celery does, which leaves SIGALRM to the task.
    """
    is_in_block = True

    def interrupt(*_: object) -> None:
        if is_in_block:
            on_timeout()
            raise SoftTimeLimitExceeded

    signal.signal(signal.SIGUSR1, interrupt)
    timer = threading.Timer(seconds, signal.pthread_kill, (threading.get_ident(), signal.SIGUSR1))
    timer.start()
    try:
        yield
    finally:
        is_in_block = False
        timer.cancel()
        timer.join()
