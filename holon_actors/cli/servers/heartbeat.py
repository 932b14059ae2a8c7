"""What a supervised server process reports to the watchdog of its supervisor.

It writes lines to a pipe: `alive` while its event loop makes progress, and `closing` after its
drain. Its lease keeper writes a line after each renewal, also while the process cannot run any
Python code.
"""

from __future__ import annotations

import asyncio
import faulthandler
import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from holon_actors.cli.servers.watchdog import CHECK_S
from holon_actors.util.watchdog_pipe import report_to_watchdog, set_watchdog_pipe, watchdog_pipe

__all__ = ["ALL_STACKS", "LOOP_STACK", "VARIABLE", "connect_to_watchdog", "heartbeats"]

# The descriptors of the pipes for reports and for stacks. Apart from `process_link.VARIABLE`, as a
# reload may start the processes of another version.
VARIABLE = "HOLON_WATCHED_PROCESS"
# The signals that ask for stacks. Applications are more likely to use SIGUSR1 and SIGUSR2.
LOOP_STACK: int = signal.SIGRTMAX - 2 if hasattr(signal, "SIGRTMAX") else signal.SIGUSR1
ALL_STACKS: int = signal.SIGRTMAX - 1 if hasattr(signal, "SIGRTMAX") else signal.SIGUSR2


def connect_to_watchdog() -> None:
    """Take the pipes from the environment, if a supervisor watches this process."""
    setting = os.environ.pop(VARIABLE, None)
    if setting is None:
        return
    reports, stacks = map(int, setting.split(","))
    for descriptor in (reports, stacks):
        os.set_inheritable(descriptor, False)
    set_watchdog_pipe(reports)
    faulthandler.register(LOOP_STACK, file=stacks, all_threads=False)
    faulthandler.register(ALL_STACKS, file=stacks, all_threads=True)


@contextmanager
def heartbeats() -> Iterator[None]:
    """Report the progress of the running event loop during the block, if there is a watchdog."""
    if watchdog_pipe() is None:
        yield
        return
    stopped = threading.Event()
    arguments = asyncio.get_running_loop(), stopped
    thread = threading.Thread(target=_beat, args=arguments, name="holon-heartbeat", daemon=True)
    report_to_watchdog("alive")
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()
        report_to_watchdog("closing")


def _beat(loop: asyncio.AbstractEventLoop, stopped: threading.Event) -> None:
    has_turned = threading.Event()
    loop.call_soon_threadsafe(has_turned.set)
    last_task = id(None)
    while not stopped.wait(CHECK_S):
        # One turn takes long if many calls each block the loop briefly. That is progress too.
        task = id(asyncio.current_task(loop))
        if has_turned.is_set() or task != last_task:
            report_to_watchdog("alive")
        last_task = task
        if has_turned.is_set():
            has_turned.clear()
            loop.call_soon_threadsafe(has_turned.set)
