"""Starts, restarts and stops the *lease keeper*, a child process of an engine.

An engine's *lease* is a row that says until when the engine counts as alive. A step may block the
event loop or hold the GIL for longer than the lease. Other engines would then take over jobs that
are still running. So the keeper extends the lease whenever the engine's own renewal is late. Its
program is `lease_keeper_main`.

The engine and the keeper share a few times in memory. So the engine reads the latest extension also
right after its event loop was blocked, and neither ever waits for the other.
"""

import asyncio
import json
import logging
import math
import mmap
import os
import subprocess
import sys
import tempfile
import time
from array import array
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import fields
from pathlib import Path
from typing import IO

from holon_actors.durable.claiming import lease_keeper_main as program
from holon_actors.interprocess.processes import import_path
from holon_actors.interprocess.watchdog_pipe import report_to_watchdog, watchdog_pipe
from holon_actors.persistence.rows import Lease

_CHECK_S = 2.5  # The time between two checks that the process runs.
_RETRY_S = 60.0  # The wait before a process that has failed is started again.
_EXIT_S = 5.0  # The longest wait for the exit of a killed process.
_ROOT = str(Path(__file__).resolve().parents[3])  # The directory that has `holon_actors`.
# The index of `Lease.until` in a packed lease, which starts with the format number.
_UNTIL_AT = 1 + [field.name for field in fields(Lease)].index("until")

_log = logging.getLogger("holon_actors.durable")


class LeaseKeeper:
    """The keeper of the lease in the row `key`. There is a process only during `run`."""

    def __init__(self, key: bytes, lease_s: float) -> None:
        self._key = key
        self._lease_s = lease_s
        never = array("d", [-math.inf] * (program.SHARED_BYTES // 8))
        # The times of the last renewal, extension and so on: see `lease_keeper_main.ALIVE_AT`. They
        # are in shared memory only while the process runs.
        self._times = memoryview(bytearray(never)).cast("d")
        self._has_warned = False

    @property
    def since_extension_s(self) -> float:
        """The seconds since the process has last extended the lease, or infinity."""
        return time.monotonic() - self._times[program.EXTENDED_AT]

    @property
    def since_outage_s(self) -> float:
        """The seconds since an extension has ended an outage, or infinity."""
        return time.monotonic() - self._times[program.RECOVERED_AT]

    def note_alive(self) -> None:
        """Note that the event loop runs and reaches the store."""
        self._times[program.ALIVE_AT] = time.monotonic()

    def note_renewal(self, age_s: float) -> None:
        """Note a renewal by the engine, which has started `age_s` ago."""
        self._times[program.RENEWED_AT] = time.monotonic() - age_s
        report_to_watchdog(program.renewal_report(self._lease_s))

    async def run(self, address: Callable[[], str]) -> None:
        """Keep a process running until this is cancelled. `address` returns that of the store."""
        while True:
            try:
                with self._shared_times() as shared, self._process(shared, address) as process:
                    while process.returncode is None:
                        await asyncio.sleep(min(_CHECK_S, self._lease_s / 4))
                        process.poll()
            except OSError as error:
                self._warn(str(error))
            else:
                # A process that was killed by a signal is started again at once.
                if process.returncode < 0:
                    continue
                self._warn(f"it has exited with code {process.returncode}")
            await asyncio.sleep(_RETRY_S)

    def _warn(self, reason: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            _log.warning(
                "cannot run the process that extends the lease (%s): a step that blocks the event"
                " loop or holds the GIL for longer than `lease` may run twice",
                reason,
            )

    @contextmanager
    def _shared_times(self) -> Iterator[int]:
        """Move the times to shared memory, and yield its descriptor."""
        private = self._times
        with _anonymous_file() as file:
            file.write(private)
            with (
                mmap.mmap(file.fileno(), program.SHARED_BYTES) as memory,
                memoryview(memory).cast("d") as shared,
            ):
                self._times = shared
                try:
                    yield file.fileno()
                finally:
                    private[:] = shared
                    self._times = private

    @contextmanager
    def _process(
        self, shared: int, address: Callable[[], str]
    ) -> Iterator[subprocess.Popen[bytes]]:
        """Start the keeper's process, send it its settings, and kill it at the end of the block.
        `shared` is the descriptor of the shared memory.
        """
        if not sys.executable or getattr(sys, "frozen", False):
            raise OSError("this program has no Python interpreter to start")
        watchdog = watchdog_pipe()
        settings = {
            "path": [*import_path(), _ROOT],
            "parent": os.getpid(),
            "shared": shared,
            "key": self._key.hex(),
            "until_at": _UNTIL_AT,
            "lease_s": self._lease_s,
            "watchdog": watchdog,
        }
        process = subprocess.Popen(  # noqa: S603  # our own interpreter and program
            [sys.executable, "-P", "-S", program.__file__],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            pass_fds=[shared] if watchdog is None else [shared, watchdog],
            start_new_session=True,
        )
        assert process.stdin is not None
        with ExitStack() as stack:
            stack.enter_context(process.stdin)
            stack.callback(_kill, process)
            process.stdin.write(json.dumps({**settings, "address": address()}).encode() + b"\n")
            yield process


def _anonymous_file() -> IO[bytes]:
    if hasattr(os, "memfd_create"):  # a container may have no directory to write to
        with suppress(OSError):
            return os.fdopen(os.memfd_create("holon-lease"), "r+b", buffering=0)
    return tempfile.TemporaryFile(buffering=0)


def _kill(process: subprocess.Popen[bytes]) -> None:
    """Kill a process and wait for it, without the event loop, which may be closing."""
    process.kill()
    with suppress(subprocess.TimeoutExpired):
        process.wait(_EXIT_S)
