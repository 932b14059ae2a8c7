"""Measures this process and its descendants with psutil.

To find the descendants, psutil reads the table of all processes, so this is done once a second; in
between only the known processes are measured. The CPU time of a process that ends is kept in
the sum, as last measured, so the total never falls.

Worker processes map the same libraries, whose pages are in memory only once. So of the memory that
Linux reports as shared, only that of the process with the most counts. The exact figure, PSS, would
need a walk through the page tables of each process.
"""

from __future__ import annotations

from collections.abc import Callable

import psutil

from holon_actors.runtime.resources import Usage
from holon_actors.util.cgroups import available_cores

_RELIST_S = 1.0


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

    def sample(self) -> Usage:
        """Measure all processes now."""
        now = self._clock()
        if now - self._listed_at >= _RELIST_S:
            self._listed_at = now
            self._children = self._me.children(recursive=True)
        own_bytes = 0
        shared_bytes_max = 0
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
            shared_bytes_max = max(shared_bytes_max, shared_bytes)
        for process, used_s in self._cpu_s.items():
            if process not in cpu_s_by_process:
                self._cpu_of_ended_s += used_s
        self._cpu_s = cpu_s_by_process
        cpu_s = sum(cpu_s_by_process.values()) + self._cpu_of_ended_s
        return Usage(cpu_s, own_bytes + shared_bytes_max)
