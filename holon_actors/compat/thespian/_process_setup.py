"""Makes an actor's process start and end like one of Thespian, which uses `multiprocessing`."""

import logging
import os
import signal
import sys
import threading
from collections.abc import Callable
from types import FrameType

from holon_actors.util.forks import ParentHandler

_THREADS_S = 5.0  # the time for the threads of an actor that has exited
_TERMINATE_S = 10.0  # the time from SIGTERM until the process is killed

_logger = logging.getLogger("holon_actors.compat.thespian")


def stamp_log_records(address: str) -> None:
    """Give an `actorAddress` to each record that this process sends to the main process."""
    # The handler that sends the records belongs to an extra logger above the root logger.
    assert logging.root.parent is not None
    logging.root.parent.handlers.insert(0, _Stamp(address))


class _Stamp(logging.NullHandler):
    def __init__(self, address: str) -> None:
        super().__init__()
        self._address = address

    def handle(self, record: logging.LogRecord) -> bool:
        vars(record).setdefault("actorAddress", self._address)
        return True


def reset_multiprocessing() -> None:
    """Have the queues and proxies of a forked program drop its threads and connections."""
    reset = getattr(sys.modules.get("multiprocessing.util"), "_run_after_forkers", None)
    if reset is not None:
        reset()


def on_sigterm(request_exit: Callable[[], object]) -> None:
    """Call `request_exit` at SIGTERM, unless the actor's module has set a handler of its own."""
    if signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, _Termination(request_exit))


class _Termination(ParentHandler):
    def __init__(self, request_exit: Callable[[], object]) -> None:
        self._request_exit = request_exit
        self._has_begun = False

    def __call__(self, number: int, frame: FrameType | None) -> None:
        if self._has_begun:
            return
        self._has_begun = True
        self._request_exit()
        # The signal must also end an actor whose handler never returns.
        killer = threading.Timer(_TERMINATE_S, os.kill, (os.getpid(), signal.SIGKILL))
        killer.daemon = True
        killer.start()


def wait_for_threads(address: str) -> None:
    """Wait for the threads that are no daemons, as Python does at its exit, but not forever."""
    if not _unfinished_threads():
        return
    waiter = threading.Thread(target=_join_threads, daemon=True)
    waiter.start()
    waiter.join(_THREADS_S)
    for thread in _unfinished_threads():
        text = "%s exited %g s ago, so its process ends although the thread %r is still running"
        _logger.warning(text, address, _THREADS_S, thread.name)


def _join_threads() -> None:
    # These callbacks end the idle threads of `concurrent.futures`.
    for callback in reversed(getattr(threading, "_threading_atexits", [])):
        callback()
    while threads := _unfinished_threads():
        threads[0].join()


def _unfinished_threads() -> list[threading.Thread]:
    others = (thread for thread in threading.enumerate() if thread is not threading.main_thread())
    return [thread for thread in others if not thread.daemon and thread.is_alive()]
