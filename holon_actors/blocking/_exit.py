"""Shuts down the blocking systems that are still open when the interpreter exits.

All systems end at the same time, on their own threads. The exiting thread only waits for them, and
for a limited time, because a handler may block its event loop for good.
"""

import atexit
import logging
import sys
import time
from concurrent.futures import Future, wait
from typing import Any

from holon_actors.actors import ActorSystem
from holon_actors.blocking._loop import Loop
from holon_actors.util.exit_steps import LOG, SYSTEMS, at_exit
from holon_actors.util.forks import register_at_fork

# A default shutdown waits 5 seconds for tells, and gives the stop 10 more.
_WAIT_S = 16.0
_WAIT_AFTER_CTRL_C_S = 1.0

_logger = logging.getLogger("holon_actors")

open_systems: dict[ActorSystem, Loop] = {}
# The unfinished calls of `asyncio.to_thread`. One that was cancelled may outlast its system.
thread_calls: set[Future[Any]] = set()


def _end_systems() -> None:
    is_interrupted = _has_ended_by_ctrl_c()
    wait_s = _WAIT_AFTER_CTRL_C_S if is_interrupted else _WAIT_S
    ends_at = time.monotonic() + wait_s
    loops = {system: loop for system, loop in open_systems.copy().items() if not loop.forked}
    shutdowns = {}
    for system, loop in loops.items():
        if is_interrupted:
            system._skip_settling()
        shutdowns[system] = loop.start(system.shutdown())
    wait(shutdowns.values(), wait_s)
    for system, shutdown in shutdowns.items():
        if shutdown.done():
            loops[system].close_within(ends_at - time.monotonic())
        elif not is_interrupted:
            text = "%s has not shut down within %g s, so the program exits without that"
            _logger.warning(text, system.name, wait_s)
    wait(thread_calls.copy(), max(0.0, ends_at - time.monotonic()))


def _has_ended_by_ctrl_c() -> bool:
    # An interactive session goes on after an error.
    is_interactive = hasattr(sys, "ps1")
    return not is_interactive and isinstance(getattr(sys, "last_value", None), KeyboardInterrupt)


at_exit(SYSTEMS, _end_systems)
# Otherwise `logging` would close its files while actors can still log.
if not sys.modules["holon_actors"]._ends_before_logging:
    atexit.unregister(logging.shutdown)
    at_exit(LOG, logging.shutdown)
register_at_fork(after_in_child=thread_calls.clear)
