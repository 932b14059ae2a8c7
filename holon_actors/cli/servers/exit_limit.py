"""Limits how long threads keep a server's process alive after the server has stopped.

Python waits without a limit for threads that are not daemons, and asyncio for those of
`asyncio.to_thread`.
"""

from __future__ import annotations

import logging
import sys
import threading
import time
from contextlib import suppress

from holon_actors.cli.exits import ExitCode
from holon_actors.cli.interrupts import kill_and_exit
from holon_actors.cli.output.log_formats import log_line
from holon_actors.cli.settings import Settings
from holon_actors.interprocess.processes import flush_output

__all__ = ["ExitLimit"]

_SILENT_S = 1.0  # before the threads are named
_GRACE_MIN_S = 5.0  # also if the drain has used up its timeout
_CHECK_S = 0.1


class ExitLimit:
    """Exits the process if threads still run at the `exit_deadline` of the settings."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._cancelled = threading.Event()
        self._thread: threading.Thread | None = None

    def start(self, code: int = ExitCode.FAILED) -> None:
        """Start to wait. `code` is the exit code if the deadline is reached."""
        deadline = max(self._settings.exit_deadline or 0.0, time.monotonic() + _GRACE_MIN_S)
        self._thread = threading.Thread(
            target=self._run, args=[deadline, code], name="holon-exit-limit", daemon=True
        )
        self._thread.start()

    def cancel(self) -> None:
        """Stop waiting."""
        self._cancelled.set()
        if self._thread is not None:
            self._thread.join()

    def _run(self, deadline: float, code: int) -> None:
        if self._cancelled.wait(_SILENT_S) or not (names := _awaited_threads()):
            return
        left_s = deadline - time.monotonic()
        self._write(logging.WARNING, f"waiting up to {left_s:.0f} s for these threads: {names}")
        while not self._cancelled.wait(_CHECK_S) and (names := _awaited_threads()):
            if time.monotonic() >= deadline:
                self._write(logging.ERROR, f"exiting, although these threads still run: {names}")
                flush_output()
                kill_and_exit(code)

    def _write(self, level: int, text: str) -> None:
        """Write to stderr directly, as the log of the command may be closed."""
        with suppress(OSError, ValueError):
            sys.stderr.write(f"{log_line(level, text) if self._settings.json_log else text}\n")
            sys.stderr.flush()


def _awaited_threads() -> str:
    others = (each for each in threading.enumerate() if each is not threading.main_thread())
    return ", ".join(repr(each.name) for each in others if not each.daemon)
