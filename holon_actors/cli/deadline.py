"""Time limits for commands with `--timeout`.

`time_limit` is for work on the event loop. Loading a file is plain Python that never awaits, so
`load_limit` interrupts it with an alarm signal.
"""

import asyncio
import signal
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import NoReturn

from holon_actors.cli.errors import FlowTimedOut


@asynccontextmanager
async def time_limit(activity: str, timeout_s: float | None) -> AsyncIterator[None]:
    """Cancel the block after `timeout_s` seconds. Raises FlowTimedOut for this limit only; other
    TimeoutErrors pass through.
    """
    try:
        async with asyncio.timeout(timeout_s) as limit:
            yield
    except TimeoutError as error:
        if timeout_s is None or not limit.expired():
            raise
        raise FlowTimedOut(activity, timeout_s) from error


class _AlarmRaised(BaseException):
    """Raised by the alarm. It is a `BaseException`, so that an `except Exception` in the file that
    is being loaded does not catch it.
    """


@contextmanager
def load_limit(activity: str, timeout_s: float | None) -> Iterator[None]:
    """Interrupt the block after `timeout_s` seconds. Raises FlowTimedOut.

    Has no effect where there are no alarms: outside the main thread, and on Windows.
    """
    in_main = threading.current_thread() is threading.main_thread()
    if timeout_s is None or not in_main or not hasattr(signal, "setitimer"):
        yield
        return

    previous_handler = signal.signal(signal.SIGALRM, _on_alarm)
    previous_timer = signal.setitimer(signal.ITIMER_REAL, timeout_s)
    try:
        try:
            yield
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
    except _AlarmRaised:
        raise FlowTimedOut(activity, timeout_s) from None
    finally:
        signal.signal(signal.SIGALRM, previous_handler)
        signal.setitimer(signal.ITIMER_REAL, *previous_timer)


def _on_alarm(_number: int, _frame: object) -> NoReturn:
    raise _AlarmRaised
