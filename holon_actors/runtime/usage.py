"""Measures this process and its descendants with psutil.

To find the descendants, psutil reads the table of all processes, so this is done once a second; in
between only the known processes are measured. The CPU time of a process that ends is kept in
the sum, as last measured, so the total never falls.

Worker processes map the same libraries, whose pages are in memory only once. So of the pages of
files, only those of the process with the most count. The exact figure, PSS, needs a walk through
the page tables of a process.

*Shmem* is Linux's name for blocks of shared memory and files in /dev/shm. Each worker may have a
block of its own, or all may map the same one, and only PSS tells these apart. So it is read for the
processes that have much shmem, and only when their amounts have changed. Reading it blocks the
event loop, so the longer that takes, the later it is read again.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import psutil

from holon_actors.runtime.resources import Usage
from holon_actors.util.cgroups import available_cores

_RELIST_S = 1.0
_SHMEM_BYTES_MIN = 1_000_000  # Less shmem than this counts as the pages of files do.
_PSS_SHARE_MAX = 0.01  # Reading PSS may take this share of the time.


class ProcessTree:
    """The `UsageProbe` for real processes. `clock` returns seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self.cpu_count = available_cores()  # the processors that this process can use
        self._me = psutil.Process()
        self._children: list[psutil.Process] = []
        self._listed_at = -_RELIST_S
        # The CPU time of each process at the last sample.
        self._cpu_s: dict[psutil.Process, float] = {}
        self._cpu_of_ended_s = 0.0
        # The shmem that each process mapped when it was last counted, and how much memory that was.
        self._shmem_by_pid: dict[int, int] = {}
        self._shmem_bytes = 0
        self._next_pss_at = 0.0

    def sample(self) -> Usage:
        """Measure all processes now."""
        now = self._clock()
        if now - self._listed_at >= _RELIST_S:
            self._listed_at = now
            self._children = self._me.children(recursive=True)
        own_bytes = 0
        shared_bytes_max = 0
        shmem_by_pid: dict[int, int] = {}
        cpu_s_by_process: dict[psutil.Process, float] = {}
        for process in (self._me, *self._children):
            try:
                with process.oneshot():
                    times = process.cpu_times()
                    memory = process.memory_info()
            except psutil.Error:  # it has ended, or macOS lets only its owner measure it
                continue
            cpu_s_by_process[process] = times.user + times.system
            shared_bytes = getattr(memory, "shared", 0)  # Only Linux has this field.
            own_bytes += memory.rss - shared_bytes
            shmem_bytes = _read_size(process.pid, "status", b"RssShmem:") if shared_bytes else 0
            if shmem_bytes >= _SHMEM_BYTES_MIN:
                shmem_by_pid[process.pid] = shmem_bytes
                shared_bytes -= shmem_bytes
            shared_bytes_max = max(shared_bytes_max, shared_bytes)
        for process, used_s in self._cpu_s.items():
            if process not in cpu_s_by_process:
                self._cpu_of_ended_s += used_s
        self._cpu_s = cpu_s_by_process
        cpu_s = sum(cpu_s_by_process.values()) + self._cpu_of_ended_s
        return Usage(cpu_s, own_bytes + shared_bytes_max + self._count_shmem(shmem_by_pid, now))

    def _count_shmem(self, shmem_by_pid: dict[int, int], now: float) -> int:
        """Return the bytes of shmem that the processes map, with each page counted once."""
        mapped_bytes = sum(shmem_by_pid.values())
        if len(shmem_by_pid) <= 1:
            return mapped_bytes
        if shmem_by_pid != self._shmem_by_pid and now >= self._next_pss_at:
            cpu_before_s = time.thread_time()
            sizes = [_read_size(pid, "smaps_rollup", b"Pss_Shmem:") for pid in shmem_by_pid]
            self._next_pss_at = now + (time.thread_time() - cpu_before_s) / _PSS_SHARE_MAX
            self._shmem_bytes = sum(sizes)
            self._shmem_by_pid = shmem_by_pid
        # The last count may be out of date, but the present amounts limit it on both sides.
        # PSS is too low if another program maps a block too, and old kernels do not report it.
        return max(min(self._shmem_bytes, mapped_bytes), *shmem_by_pid.values())


def _read_size(pid: int, file_name: str, label: bytes) -> int:
    """Return the bytes that a line in /proc states, or 0 if there is no such line."""
    with suppress(OSError):  # The process may have ended.
        for line in Path(f"/proc/{pid}/{file_name}").read_bytes().splitlines():
            if line.startswith(label):
                _, kilobytes, _ = line.split()
                return int(kilobytes) * 1024
    return 0
