"""The worker of `holon worker`, which restarts after it has run `--max-tasks` tasks itself.

It finishes its tasks, leaves its coordinators as after SIGTERM, and replaces itself with `exec`. So
it keeps its process id, and needs no supervisor. The next process gets a `Handover`.

A worker can *keep* the results of its tasks, until a client fetches them from it directly. To
*drain* is to accept no new tasks, and to finish the running ones.
"""

import asyncio
import atexit
import logging
import math
import os
import pickle
import signal
import sys
import tempfile
import time
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import IO, Any, NoReturn
from urllib.parse import urlsplit

from holon_actors.actors.remote.endpoints import endpoint_url
from holon_actors.cli.interrupts import SIGNALS
from holon_actors.cli.servers.hangup import hold_hangups
from holon_actors.distributed import Worker
from holon_actors.distributed.kept import KeptResults
from holon_actors.distributed.packed import Packed
from holon_actors.flows.resources import Resource
from holon_actors.interprocess.processes import flush_output
from holon_actors.typed_values.setting_checks import require_posix

_VARIABLE = "HOLON_WORKER_HANDOVER"  # holds the descriptor of the file with the handover
_SLOW_DRAIN_S = 30.0  # a drain that takes longer is logged
_READ_S = 1.0  # a client that waits for a kept result asks for it within this time
_READS_MAX_S = 30.0

_log = logging.getLogger("holon_actors")


@dataclass(kw_only=True)
class Handover:
    """What a worker passes to its next process."""

    # The source code that the first process has imported, so that later ones run the same.
    sources: dict[str, bytes] = field(default_factory=dict)
    bind: str | None = None  # with the port that the first process got
    health: tuple[str, int] | None = None  # the host and port that the first process got
    dashboard: int | None = None  # the port of the dashboard
    # The results that the worker keeps for clients.
    kept: dict[str, Packed] = field(default_factory=dict)

    @classmethod
    def receive(cls) -> Handover | None:
        """Return the handover if this process has replaced another one."""
        descriptor = os.environ.pop(_VARIABLE, None)
        if descriptor is None:
            return None
        with os.fdopen(int(descriptor), "rb") as file:
            return cls(**pickle.load(file))  # noqa: S301  # written by this process before `exec`


class Launch:
    """How this process was started. Create it before loading flows, which may change that."""

    def __init__(self) -> None:
        self._environment = dict(os.environ)
        self._directory = Path.cwd()

    def repeat(self, handover: Handover) -> NoReturn:
        """Replace this process with a new one."""
        hold_hangups()
        atexit._run_exitfuncs()  # `exec` would skip them
        flush_output()
        with _nameless_file() as file:
            pickle.dump(vars(handover), file, pickle.HIGHEST_PROTOCOL)
            file.seek(0)
            os.set_inheritable(file.fileno(), True)
            os.chdir(self._directory)
            environment = self._environment | {_VARIABLE: str(file.fileno())}
            os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], environment)  # noqa: S606


def _nameless_file() -> IO[bytes]:
    if hasattr(os, "memfd_create"):  # a container may have no writable directory
        return os.fdopen(os.memfd_create("holon-handover"), "w+b")
    return tempfile.TemporaryFile()


class _WatchedResults(KeptResults):
    """Kept results, and when one was last kept or read."""

    used_at = -math.inf

    def keep(self, key: str, results: Packed) -> None:
        self.used_at = time.monotonic()
        super().keep(key, results)

    def get(self, key: str) -> Packed | None:
        self.used_at = time.monotonic()
        return super().get(key)

    def by_key(self) -> dict[str, Packed]:
        return dict(self._results)


class CommandWorker(Worker):
    """A worker that owns its process. If `should_restart` is true once it has stopped, the command
    replaces the process.
    """

    _can_restart = True

    def __init__(
        self, handover: Handover, resources: tuple[Resource[Any], ...] = (), **settings: Any
    ) -> None:
        if settings.get("max_tasks"):
            require_posix("--max-tasks")
        super().__init__(bind=handover.bind, **settings)
        self.should_restart = False
        self._handover = handover
        self._engine._resources = resources
        self._kept = self._watched = _WatchedResults()
        while handover.kept:
            key = next(iter(handover.kept))
            self._watched.keep(key, handover.kept.pop(key))
        # Taking over the results of the last process does not count as a use.
        self._watched.used_at = -math.inf

    async def start(self) -> None:
        """Start, and note the endpoint for the next process."""
        await super().start()
        bound = self.system._remote.addresses.bound if self._handover.bind else None
        self._handover.bind = endpoint_url(bound) if bound else None

    def hand_over(self, health: str | None) -> Handover:
        """Return what the next process needs. `health` is the URL of the health endpoints."""
        url = urlsplit(health or "")
        address = (url.hostname, url.port) if url.hostname and url.port else None
        return replace(self._handover, health=address, kept=self._watched.by_key())

    async def serve_forever(self) -> NoReturn:
        """Serve until the caller is cancelled, or this process has run its last task."""
        await self._limit_reached.wait()
        _log.info("worker %s has accepted %d tasks: restarting", self.name, self._max_tasks)
        text = "worker %s accepts no tasks: it restarts for --max-tasks when its tasks finish"
        slow = asyncio.get_running_loop().call_later(_SLOW_DRAIN_S, _log.warning, text, self.name)
        self.should_restart = True
        self._stay_stopped_after_signal()
        try:
            await self.drain(math.inf)
        finally:
            slow.cancel()
        await self._wait_for_reads()
        raise asyncio.CancelledError  # the command stops the worker, as after a signal

    async def _wait_for_reads(self) -> None:
        """Wait until clients have stopped fetching kept results.

        A result that is asked for during the restart counts as lost, and its tasks run again.
        """
        deadline = time.monotonic() + _READS_MAX_S
        while time.monotonic() < min(self._watched.used_at + _READ_S, deadline):  # noqa: ASYNC110
            await asyncio.sleep(_READ_S / 10)

    def _stay_stopped_after_signal(self) -> None:
        """Make a signal prevent the restart, even if it comes too late to cancel anything."""
        handlers: dict[int, Any] = {number: signal.getsignal(number) for number in SIGNALS}

        def on_signal(number: int, frame: Any) -> None:
            self.should_restart = False
            handlers[number](number, frame)

        for number in SIGNALS:
            signal.signal(number, on_signal)
