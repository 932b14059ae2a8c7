"""One process of a local cluster: whether it runs, and how it is ended.

A worker is *draining* while it finishes its tasks after SIGTERM.

The operating system reuses process ids, so an id alone does not identify a process of the cluster.
The process must also have the recorded start time. Setting the system clock changes the reported
start time, so a process that has the member's log file open as its stderr counts too.
"""

import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import psutil

POLL_S = 0.05
KILLED_S = 10.0  # how long to wait for a worker to exit, or for a killed process to vanish
_STDERR = 2


@dataclass(frozen=True)
class ClusterProcess:
    """A process of a cluster."""

    name: str  # "coordinator", or "worker-1" and so on
    pid: int
    began_at: float  # the start time, as the operating system reports it
    log: Path | None = None  # the file that is its stderr
    is_draining: bool = False  # it has had SIGTERM, and a second signal would kill it

    @property
    def lives(self) -> bool:
        """True while the process runs."""
        return self._process() is not None

    def _process(self) -> psutil.Process | None:
        try:
            process = psutil.Process(self.pid)
            same = process.create_time() == self.began_at or self._has_log_open(process)
            return process if same and process.status() != psutil.STATUS_ZOMBIE else None
        except psutil.Error:
            return None

    def _has_log_open(self, process: psutil.Process) -> bool:
        if self.log is None:
            return False
        path = str(self.log.resolve())
        return any(file.fd == _STDERR and file.path == path for file in process.open_files())

    def end(self, *, kill: bool = False) -> None:
        """Send SIGTERM, unless the process is draining already. With `kill`, send SIGKILL."""
        process = self._process()
        if process is None or (self.is_draining and not kill):
            return
        try:
            if kill:
                process.kill()
            else:
                process.terminate()
        except psutil.NoSuchProcess:
            pass  # the process has ended by itself


def end_all(members: Iterable[ClusterProcess], timeout_s: float) -> Iterator[ClusterProcess]:
    """End processes, and yield those that had to be killed."""
    running = [member for member in members if member.lives]
    for member in running:
        member.end()
    wait_ended(running, timeout_s)
    for member in running:
        if member.lives:
            member.end(kill=True)
            yield member
    wait_ended(running, KILLED_S)


def wait_ended(members: list[ClusterProcess], timeout_s: float) -> None:
    """Wait until the processes have ended, or until the timeout."""
    deadline = time.monotonic() + timeout_s
    while any(member.lives for member in members) and time.monotonic() < deadline:
        time.sleep(POLL_S)
