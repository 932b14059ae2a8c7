"""A server in other processes: its port, and the CPU time of all its processes."""

import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import psutil

ROOT = Path(__file__).resolve().parents[2]
START_TIMEOUT_S = 60.0
POLL_S = 0.02


class ServerFailed(Exception):
    """The server did not start, or gave a wrong answer."""


@dataclass(frozen=True)
class Server:
    """A server that listens on a loopback port."""

    process: psutil.Process
    port: int

    def cpu_s(self) -> float:
        """The CPU time so far of the process and of all processes below it."""
        return tree_cpu_s(self.process)


@contextmanager
def started(command: Sequence[str]) -> Iterator[Server]:
    """Run a command that listens on a port of its choice, and kill all its processes afterwards.

    Raises:
        ServerFailed: it ended, or did not listen in time.
    """
    with running(command) as child:
        process = psutil.Process(child.pid)
        yield Server(process, _wait_for_port(child, process))


@contextmanager
def running(command: Sequence[str]) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command, and kill all its processes afterwards."""
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.DEVNULL) as child:
        process = psutil.Process(child.pid)
        try:
            yield child
        finally:
            for member in _members(process):
                with suppress(psutil.NoSuchProcess):
                    member.kill()


def tree_cpu_s(process: psutil.Process) -> float:
    """The CPU time so far of a process and of all processes below it."""
    total = 0.0
    for member in _members(process):
        with suppress(OSError, psutil.NoSuchProcess):  # it has just ended
            total += _cpu_s(member)
    return total


def cpu_s_below(process: psutil.Process) -> dict[int, float]:
    """The CPU time so far of each process below one, by its id."""
    found = {}
    for member in _members(process)[1:]:
        with suppress(OSError, psutil.NoSuchProcess):  # it has just ended
            found[member.pid] = _cpu_s(member)
    return found


def _wait_for_port(child: subprocess.Popen[bytes], process: psutil.Process) -> int:
    """A port counts when it is seen twice: Granian opens and closes one before its real one."""
    deadline = time.monotonic() + START_TIMEOUT_S
    earlier: set[int] = set()
    while time.monotonic() < deadline:
        if child.poll() is not None:
            raise ServerFailed(f"the server ended with exit code {child.returncode}")
        ports = _ports(process)
        if ports & earlier:
            return min(ports & earlier)
        earlier = ports
        time.sleep(POLL_S)
    raise ServerFailed(f"the server did not listen within {START_TIMEOUT_S:g} s")


def _ports(process: psutil.Process) -> set[int]:
    ports: set[int] = set()
    for member in _members(process):
        with suppress(psutil.NoSuchProcess, psutil.AccessDenied):  # it is ending
            # psutil before 6.0 has only the older name
            sockets = (getattr(member, "net_connections", None) or member.connections)("tcp")
            ports.update(each.laddr.port for each in sockets if each.status == psutil.CONN_LISTEN)
    return ports


def _members(process: psutil.Process) -> list[psutil.Process]:
    try:
        return [process, *process.children(recursive=True)]
    except psutil.NoSuchProcess:
        return []


def _cpu_s(process: psutil.Process) -> float:
    if sys.platform == "linux":
        # The clock of clock_getcpuclockid(3). It counts nanoseconds; psutil has steps of 10 ms.
        return time.clock_gettime(~process.pid << 3 | 2)
    times = process.cpu_times()
    return times.user + times.system
