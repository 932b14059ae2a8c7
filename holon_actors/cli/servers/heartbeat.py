"""Lets the supervisor of `--processes` detect a process whose event loop is blocked.

A supervised process writes lines to a pipe: a *heartbeat* (`alive`) while its event loop makes
progress, and `closing` after its drain. A process that runs durable jobs also reports each renewal
of its *lease*, which keeps other engines from taking over those jobs. Renewals go on even while the
process cannot run any Python code.

In the supervisor, `process_watch.py` reads the pipe and feeds a `ProcessWatchdog`, which decides
whether to kill the process.

To *drain* is to finish the work in flight before exiting.
"""

import asyncio
import faulthandler
import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum, auto

from holon_actors.interprocess.watchdog_pipe import (
    report_to_watchdog,
    set_watchdog_pipe,
    watchdog_pipe,
)

CHECK_S = 0.5  # the interval of checks and of heartbeats
CLOSE_S = 40.0  # the time that a process gets after its drain, to close its resources
# A longer gap between two checks counts as this much: the supervisor was suspended, and probably
# the process too.
_GAP_MAX_S = 2 * CHECK_S
# The health checks report a process that has sent no heartbeat for this long.
_BLOCKED_S = 5.0

# Holds the descriptors of the pipes for reports and for stacks. It is separate from
# `process_link.VARIABLE`, because a reload may start processes of another version of Holon.
VARIABLE = "HOLON_WATCHED_PROCESS"
# The signals that ask for stacks. Applications are more likely to use SIGUSR1 and SIGUSR2.
if hasattr(signal, "SIGRTMAX"):
    LOOP_STACK: int = signal.SIGRTMAX - 2
    ALL_STACKS: int = signal.SIGRTMAX - 1
else:  # Windows has not even these, and no supervisor either.
    LOOP_STACK = getattr(signal, "SIGUSR1", 0)
    ALL_STACKS = getattr(signal, "SIGUSR2", 0)


# --- the supervisor's side: decisions without I/O, with the time as an argument ---


class Verdict(Enum):
    """What the supervisor does with a process."""

    KEEP = auto()
    SPARE = auto()  # the process is blocked for too long, but still holds its lease
    KILL_BLOCKED = auto()
    KILL_OVERDUE = auto()  # the process should have exited by now


@dataclass(kw_only=True)
class ProcessWatchdog:
    """The state of one process. The `note_` methods take what has arrived since the last check."""

    timeout_s: float  # the process is killed after this long without a heartbeat
    silent_s: float = 0.0  # the time since the last heartbeat
    _checked_at: float | None = None
    # No heartbeats are expected while the process starts or closes, which may block its loop.
    _expects_heartbeats: bool = False
    _lease_left_s: float = 0.0  # the time until its lease expires, unless it is renewed
    # The lease is no longer renewed after this long without a heartbeat.
    _renewed_for_s: float = 0.0
    _exit_left_s: float | None = None  # the time left to exit, once an exit is expected
    _is_exit_final: bool = False  # that time runs even while the process holds a lease

    @property
    def is_blocked(self) -> bool:
        """True if the event loop of the process has stood still for some seconds."""
        return self.silent_s >= min(_BLOCKED_S, self.timeout_s)

    @property
    def holds_lease(self) -> bool:
        """True while other engines leave the jobs of the process alone."""
        return self._lease_left_s > 0 and self.silent_s <= self._renewed_for_s

    def note_heartbeat(self) -> None:
        """Note that the event loop has made progress."""
        self._expects_heartbeats = True
        self.silent_s = 0.0

    def note_lease(self, lease_s: float, renewed_for_s: float) -> None:
        """Note a renewal of the lease. A blocked process renews it for `renewed_for_s` more."""
        self._renewed_for_s = renewed_for_s
        self._lease_left_s = max(self._lease_left_s, lease_s + CHECK_S)

    def note_closing(self) -> None:
        """Note that the process has drained, and sends no more heartbeats."""
        self._expects_heartbeats = False
        self.silent_s = 0.0
        self.expect_exit(0.0)

    def expect_exit(self, drain_s: float, *, is_final: bool = False) -> None:
        """Limit the time until the process exits. That time stands still while it is blocked and
        holds a lease, unless the limit `is_final`, as at a shutdown.
        """
        limit_s = drain_s + CLOSE_S
        if self._exit_left_s is None or limit_s < self._exit_left_s:
            self._exit_left_s = limit_s
        self._is_exit_final |= is_final

    def check(self, now: float) -> Verdict:
        """Let the time since the last check pass, and decide."""
        passed_s = 0.0 if self._checked_at is None else min(now - self._checked_at, _GAP_MAX_S)
        self._checked_at = now
        self._lease_left_s -= passed_s
        if self._expects_heartbeats:
            self.silent_s += passed_s
        is_protected = self.is_blocked and self.holds_lease
        if self._exit_left_s is not None and (self._is_exit_final or not is_protected):
            self._exit_left_s -= passed_s
            if self._exit_left_s <= 0:
                return Verdict.KILL_OVERDUE
        if self.silent_s < self.timeout_s:
            return Verdict.KEEP
        return Verdict.SPARE if is_protected else Verdict.KILL_BLOCKED


# --- the supervised process's side ---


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
    """Send a heartbeat at each interval in which the loop has turned or switched tasks."""
    has_turned = threading.Event()
    loop.call_soon_threadsafe(has_turned.set)
    last_task = id(None)
    while not stopped.wait(CHECK_S):
        # One iteration of the loop takes long if many calls each block it briefly. So a change of
        # the running task counts as progress too.
        task = id(asyncio.current_task(loop))
        if has_turned.is_set() or task != last_task:
            report_to_watchdog("alive")
        last_task = task
        if has_turned.is_set():
            has_turned.clear()
            loop.call_soon_threadsafe(has_turned.set)
