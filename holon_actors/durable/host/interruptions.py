"""Recognizes the errors of steps that a shutdown signal has caused.

A process manager may send the signal to all processes of a service, and a terminal sends it to the
programs that a step has started. Such a step was interrupted, and has not failed.
"""

from __future__ import annotations

from signal import SIGINT, SIGTERM
from subprocess import CalledProcessError

from holon_actors.runtime.errors import FlowExited, WorkerCrashed, WorkerStartError
from holon_actors.runtime.worker_process import WorkerDied

__all__ = ["is_interruption"]

_EXIT_CODES = (-SIGTERM, -SIGINT)


def is_interruption(error: BaseException, *, is_draining: bool) -> bool:
    """Return whether a signal has interrupted a step. Other processes may exit before the engine
    drains. An error that often has another cause counts only afterwards.
    """
    cause = error.__cause__
    if isinstance(error, WorkerCrashed):
        return error.exit_code in _EXIT_CODES
    if isinstance(error, WorkerStartError):
        return is_draining or (isinstance(cause, WorkerDied) and cause.exit_code in _EXIT_CODES)
    if isinstance(error, FlowExited):
        return is_draining and isinstance(cause, KeyboardInterrupt)
    if isinstance(error, CalledProcessError):
        return error.returncode == -SIGINT or (is_draining and error.returncode == -SIGTERM)
    return False
