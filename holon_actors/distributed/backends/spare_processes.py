"""Child processes of a cluster's worker, for batches that need other versions of its modules.

A process can have only one version of a module, so `batch_task` sends a batch here when it cannot
unload the version that it has. The parent sends the batch over a socket pair. The child runs
`serve`, which replies with statuses and then the outcome. An idle child is kept for a minute.
"""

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
from holon_actors.interprocess.processes import adopt_command_line, get_command_line

_Watch = Callable[[Status], bool]

_IDLE_S = 60.0  # A process that is idle for this long is stopped.
_EXIT_S = 10.0  # A stopping process gets this long to close its resources.
_POLL_S = 0.2
# The program of a child. Its arguments are the socket's descriptor, and `sys.path` as JSON.
_BOOT = (
    "import json, sys; sys.path[:] = json.loads(sys.argv[2]);"
    "from holon_actors.distributed.backends import batch_task, spare_processes;"
    "spare_processes.serve(int(sys.argv[1]), batch_task.run_here)"
)


class SpareProcesses:
    """Starts processes as they are needed. Each runs one batch at a time."""

    def __init__(self) -> None:
        self._path = list(map(str, sys.path))  # This is the path before any module was installed.
        self._lock = Lock()
        # Each idle process, with the timer that will stop it.
        self._idle: dict[_Process, Timer] = {}

    def run(self, batch: RunBatch, code: Packed, watch: _Watch) -> Outcome:
        """Run a batch in a child process. Cancelling it kills that process."""
        process = self._take(code) or _Process(self._path)
        outcome = None
        try:
            outcome = process.run(batch, code, watch)
        except EOFError, OSError:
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
            alive = [idle for idle in self._idle if idle.is_alive()]
            process = max(alive, key=lambda idle: idle.code == code.content, default=None)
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
    """One child process, and the parent's end of the connection to it."""

    def __init__(self, path: list[str]) -> None:
        self.code = b""  # The code of the last batch, which the process still has loaded.
        parent_end, child_end = socket.socketpair()
        with child_end:
            self._process = subprocess.Popen(  # noqa: S603  # The command has no user input.
                [sys.executable, "-c", _BOOT, str(child_end.fileno()), json.dumps(path)],
                stdin=subprocess.DEVNULL,
                pass_fds=(child_end.fileno(),),
            )
        self._link = Connection(parent_end.detach())

    def is_alive(self) -> bool:
        return self._process.poll() is None

    def run(self, batch: RunBatch, code: Packed, watch: _Watch) -> Outcome | None:
        """Run a batch and return its outcome, or None if `watch` has cancelled it."""
        self.code = code.content
        self._link.send(get_command_line())
        self._link.send((batch, code))
        latest: Status | Outcome = Status()
        while True:
            if self._link.poll(_POLL_S):
                latest = self._link.recv()
            if isinstance(latest, Outcome):
                return latest
            if not watch(latest):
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
            adopt_command_line(link.recv())
            batch, code = link.recv()
            try:
                outcome = run(batch, code, watch)
            except Exception as error:  # noqa: BLE001  # Loading the flow can raise anything.
                failed = BatchDone(
                    batch.lease, batch.start, batch.start, None, describe(error), 0.0
                )
                outcome = Outcome([failed])
            link.send(outcome)
