"""Starts the actor system of a client on an event loop, and closes it however that loop ends.

- `asyncio.run` closes the open async generators of its loop at the end. So each run has one, whose
  cleanup delivers the tells. A task would be cancelled, and would show among the program's own.
- A loop that is closed by hand, or dropped, runs no cleanup. The next new run *abandons* its run:
  it closes the sockets without a word to the hosts.
- At the exit, each run whose loop still runs in a thread is closed, and each other is abandoned.

The table of this module keeps each run until then, because the garbage collector would wait
forever for open sockets of ZeroMQ.
"""

import asyncio
import logging
import os
import threading
from collections.abc import AsyncGenerator
from contextlib import suppress
from contextvars import copy_context
from types import AsyncGeneratorType
from typing import Any, cast

from holon_actors.actors.keyed.lanes.caller import LaneCaller, Origin
from holon_actors.actors.system import ActorSystem
from holon_actors.trace_context import current_trace
from holon_actors.util.exit_steps import CLIENTS, at_exit
from holon_actors.util.forks import register_at_fork
from holon_actors.util.loops.asyncio_private import silence_destruction
from holon_actors.util.loops.loop_clock import is_simulated

CLOSE_S = 10.0  # The default time in which a client that closes has to deliver its tells.
# The exit also waits for the steps of a shutdown that follow the delivery.
_EXIT_WAIT_S = CLOSE_S + 2.0
_NO_THREAD = 0  # No thread has this id.

_logger = logging.getLogger("holon_actors.remote")

_open_runs: dict[ClientRun, None] = {}
_left_in_fork: list[ClientRun] = []  # Freeing these could close the sockets of the parent.


class ClientRun:
    """The actor system of a client on the running event loop."""

    def __init__(self, origin: Origin, system_options: dict[str, Any]) -> None:
        _abandon_leftovers()
        # The system keeps this context, and must not stay within the trace of its first request.
        context = copy_context()
        context.run(current_trace.set, None)
        self.caller = context.run(LaneCaller, ActorSystem(**system_options), origin)
        self.loop = asyncio.get_running_loop()
        self.is_abandoned = False  # If so, the client gets a new run when it uses the loop again.
        self.pid = os.getpid()  # With another one, this is the copy in a forked process.
        self.is_closed_by_exit = False
        self._closing: asyncio.Task[None] | None = None
        self._thread = threading.current_thread()
        self._ended = threading.Event()
        _open_runs[self] = None
        self._cleanup = cast("AsyncGeneratorType[None, None]", self._close_with_loop())
        with suppress(StopIteration):  # Its first step makes the generator known to the loop.
            self._cleanup.asend(None).send(None)

    async def _close_with_loop(self) -> AsyncGenerator[None]:
        try:
            yield
        finally:
            if is_simulated(self.loop):
                self._close_sockets()  # The scenario has ended, and this node may have crashed.
            elif self in _open_runs:  # A forked process must leave the runs of its parent alone.
                await self.close(CLOSE_S)

    def follow_loop(self) -> None:
        """Go on in this thread, which runs the event loop. A program may pass a loop on."""
        self._thread = threading.current_thread()
        self.caller.set_thread(threading.get_ident())

    def follow_loop_soon(self) -> None:
        """Like `follow_loop`, for a thread that is about to give the running loop a message."""
        if self.caller.thread_id == threading.get_ident():
            self.caller.set_thread(_NO_THREAD)  # This thread must no longer touch the sockets.
        with suppress(RuntimeError):  # The loop has just closed.
            self.loop.call_soon_threadsafe(self.follow_loop)

    async def close(self, timeout_s: float) -> None:
        """Deliver the tells within a time, and close the links."""
        self.follow_loop()
        system = self.caller.system
        self.caller.is_closing = True
        try:
            await system.shutdown(timeout_s)
        finally:
            shutdown = system._shutdown
            if shutdown is not None and shutdown.cancelled():
                await self._finish_cancelled_shutdown(timeout_s)
            elif shutdown is not None and shutdown.done():
                self._note_end()

    async def _finish_cancelled_shutdown(self, timeout_s: float) -> None:
        """Deliver the tells although `asyncio.run` has cancelled the task of the shutdown."""
        try:
            await self.caller.close(timeout_s)
        finally:
            self._close_sockets()

    def close_soon(self) -> None:
        """Have the event loop close this run. Any thread may call this."""
        if self not in _open_runs:
            return
        with suppress(RuntimeError):  # The loop has closed, so this run is a leftover.
            self.loop.call_soon_threadsafe(self._start_closing)

    def _start_closing(self) -> None:
        if self in _open_runs:
            # The system must not own this task, as its shutdown waits for its tasks.
            self._closing = self.loop.create_task(self.close(CLOSE_S))

    def wait_ended(self) -> None:
        """Block until this run has ended, or has had the time for that."""
        self._ended.wait(_EXIT_WAIT_S)

    def is_left_over(self) -> bool:
        """Return whether the event loop has closed, or seems to be dropped with nothing to do."""
        if self.loop.is_closed():
            return True
        # A thread that gets here runs another loop.
        has_thread_left = self._thread is threading.current_thread() or not self._thread.is_alive()
        return has_thread_left and not (self.loop.is_running() or self.caller.has_open_message)

    def abandon(self) -> None:
        """Close the sockets at once. The event loop must not be running in another thread."""
        if not self.caller.is_closing:
            self.is_abandoned = True
        self._close_sockets()

    def _close_sockets(self) -> None:
        try:
            del _open_runs[self]
        except KeyError:
            return  # This run has ended, or another thread is closing its sockets.
        system = self.caller.system
        undelivered_count = self.caller.count_undelivered()
        if undelivered_count:
            _logger.warning(
                "%s: the event loop of a ClusterClient has ended without closing it; use"
                " asyncio.run or `async with`; messages that may be lost: %d",
                system.name,
                undelivered_count,
            )
        self.caller.stop()
        for task in list(system._tasks):  # A dial, for example, may never take another step.
            silence_destruction(task)
        if system._node is not None:
            system._node.abandon()
        system._dispatcher.close()
        self._note_end()

    def _note_end(self) -> None:
        _open_runs.pop(self, None)
        self._ended.set()
        # The garbage collector would pass an open generator to a loop that may never run again.
        if not self._cleanup.ag_running:
            with suppress(StopIteration):
                self._cleanup.aclose().send(None)


def _abandon_leftovers() -> None:
    _forget_runs_of_parent()
    for run in list(_open_runs):
        if run.is_left_over():
            run.abandon()


def _close_all() -> None:
    _forget_runs_of_parent()
    running = []
    for run in list(_open_runs):
        if run.loop.is_running():
            run.is_closed_by_exit = not run.caller.is_closing
            run.close_soon()
            running.append(run)
        else:
            run.abandon()
    for run in running:
        run.wait_ended()


def _forget_runs_of_parent() -> None:
    """Leave inherited runs alone. A fork by C code, as in uWSGI, calls no handler of Python."""
    for run in list(_open_runs):
        if run.pid != os.getpid():
            run.caller.is_closing = True
            _left_in_fork.append(run)
            _open_runs.pop(run, None)


at_exit(CLIENTS, _close_all)
register_at_fork(after_in_child=_forget_runs_of_parent)
