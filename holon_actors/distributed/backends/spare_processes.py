"""Child processes of a cluster's worker, for batches that need other versions of its modules."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection
from threading import Lock, Timer

from holon_actors.actors.remote.error_codec import describe
from holon_actors.distributed.backends.cluster import Outcome, Status
from holon_actors.distributed.messages import BatchCrashed, BatchDone, RunBatch
from holon_actors.distributed.packed import Packed

_Watch = Callable[[Status], bool]

_IDLE_S = 60.0  # then a process exits
_EXIT_S = 10.0  # for closing its resources
_POLL_S = 0.2
_BOOT = (
    "import json, sys; sys.path[:] = json.loads(sys.argv[2]);"
    "from holon_actors.distributed.backends import batch_task, spare_processes;"
    "spare_processes.serve(int(sys.argv[1]), batch_task.run_here)"
)


class SpareProcesses:
    """Starts processes as they are needed. Each runs one batch at a time."""

    def __init__(self) -> None:
        self._path = list(map(str, sys.path))  # before any module was sent
        self._lock = Lock()
        self._idle: dict[_Process, Timer] = {}

    def run(self, batch: RunBatch, code: Packed, watch: _Watch) -> Outcome:
        """Run a batch in a child process. Cancelling it kills that process."""
        process = self._take(code) or _Process(self._path)
        outcome = None
        try:
            outcome = process.run(batch, code, watch)
        except (EOFError, OSError):
            return Outcome([BatchCrashed(batch.lease, "the process of the task has exited")])
        finally:
            if outcome is None:
                process.stop(0.0)
        if outcome is None:
            return Outcome([])
        timer = Timer(_IDLE_S, self._stop_idle, [process])
        timer.daemon = True
        with self._lock:
            self._idle[process] = timer
        timer.start()
        return outcome

    def _take(self, code: Packed) -> _Process | None:
        """Return an idle process, if possible one that has loaded the code."""
        with self._lock:
            alive = [each for each in self._idle if each.is_alive()]
            process = max(alive, key=lambda each: each.code == code.content, default=None)
            if process is not None:
                self._idle.pop(process).cancel()
            return process

    def _stop_idle(self, process: _Process) -> None:
        with self._lock:
            timer = self._idle.pop(process, None)
        if timer is not None:
            timer.cancel()
            process.stop(_EXIT_S)

    def close(self) -> None:
        """Stop the idle processes. The others exit when their parent has."""
        for process in list(self._idle):
            self._stop_idle(process)


class _Process:
    def __init__(self, path: list[str]) -> None:
        self.code = b""  # of its last batch
        ours, theirs = socket.socketpair()
        with theirs:
            self._process = subprocess.Popen(  # noqa: S603  # our own interpreter and program
                [sys.executable, "-c", _BOOT, str(theirs.fileno()), json.dumps(path)],
                stdin=subprocess.DEVNULL,
                pass_fds=(theirs.fileno(),),
            )
        self._link = Connection(ours.detach())

    def is_alive(self) -> bool:
        return self._process.poll() is None

    def run(self, batch: RunBatch, code: Packed, watch: _Watch) -> Outcome | None:
        """Return None if the batch was cancelled."""
        self.code = code.content
        self._link.send((batch, code))
        news: Status | Outcome = Status()
        while True:
            if self._link.poll(_POLL_S):
                news = self._link.recv()
            if isinstance(news, Outcome):
                return news
            if not watch(news):
                return None

    def stop(self, grace_s: float) -> None:
        self._link.close()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(grace_s)
        self._process.kill()
        self._process.wait()


def serve(descriptor: int, run: Callable[[RunBatch, Packed, _Watch], Outcome]) -> None:
    """Run the batches of the parent process, until it closes the connection."""

    def watch(status: Status) -> bool:
        link.send(status)
        return True

    with Connection(descriptor) as link, suppress(EOFError, ConnectionError):
        while True:
            batch, code = link.recv()
            try:
                outcome = run(batch, code, watch)
            except Exception as error:  # noqa: BLE001  # of loading the flow
                start = batch.start
                outcome = Outcome(
                    [BatchDone(batch.lease, start, start, None, describe(error), 0.0)]
                )
            link.send(outcome)
