"""Samples the threads of a worker's engine, and warns once if CPU-bound tasks share one core.

The sampling thread only reads, without a lock. `gil_contention.py` decides.
"""

from __future__ import annotations

import logging
import sys
import threading
import time
from typing import Any

from holon_actors.actors.system import is_simulated
from holon_actors.distributed.worker.gil_contention import GilContention, Sample
from holon_actors.interprocess.task_output import current_output
from holon_actors.runtime import Engine, Execution
from holon_actors.runtime.threads import WorkerThread
from holon_actors.util.cgroups import available_cores

_SAMPLE_S = 0.1
_IDLE_S = 0.5  # the pause between two checks while fewer than two threads are busy

_log = logging.getLogger("holon_actors")


class GilWatch:
    """Watches from `start` until `stop`, or until it has warned."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._worker = ""
        self._stopping = threading.Event()
        self._thread: threading.Thread | None = None

    def start(self, worker: str) -> None:
        """Start, unless processes would be no faster, or threads cannot be measured."""
        self._worker = worker
        if (
            self._engine.state == "running"
            and not is_simulated(self._engine.system.loop)
            and min(self._engine.max_concurrency, available_cores()) >= 2
            and hasattr(time, "pthread_getcpuclockid")
            and getattr(sys, "_is_gil_enabled", lambda: True)()
        ):
            self._thread = threading.Thread(target=self._watch, name="holon-gil-watch", daemon=True)
            self._thread.start()

    def stop(self) -> None:
        """Stop the thread."""
        self._stopping.set()
        if self._thread is not None:
            self._thread.join()

    def _watch(self) -> None:
        while not self._stopping.wait(_IDLE_S):
            if len(self._running()) < 2:
                continue
            flows = self._sample_while_busy()
            if flows:
                self._warn(flows)
                return

    def _sample_while_busy(self) -> list[str]:
        """Take samples until some flows are found to share a core, and return their names.

        Returns an empty list on `stop`, or once fewer than two threads have been busy for
        `_IDLE_S`.
        """
        contention = GilContention()
        busy_at = time.monotonic()
        while time.monotonic() - busy_at < _IDLE_S and not self._stopping.is_set():
            sample = self._sample()
            if len(sample.task_cpu_s) >= 2:
                busy_at = time.monotonic()
            flows = contention.add(sample)
            if flows:
                return flows
        return []

    def _sample(self) -> Sample:
        before = {thread: thread.cpu_time_s() for thread in self._threads()}
        process_s = time.process_time()
        started = time.monotonic()
        self._stopping.wait(_SAMPLE_S)
        seconds = time.monotonic() - started
        used = {}
        for thread, execution in self._running().items():
            if thread in before:
                task = (id(thread), execution.flow.meta.name)
                used[task] = max(0.0, thread.cpu_time_s() - before[thread])
        # A thread that wants the GIL gets it from a running one only after the switch interval.
        was_taken = seconds - _SAMPLE_S >= 0.9 * sys.getswitchinterval()
        return Sample(seconds, was_taken, time.process_time() - process_s, used)

    def _threads(self) -> list[WorkerThread]:
        return list(self._engine._engine_state.threads.copy())

    def _running(self) -> dict[WorkerThread, Execution[Any]]:
        # Each `execution` is read only once, as its thread may change it at any time.
        pairs = ((thread, thread.execution) for thread in self._threads())
        return {thread: execution for thread, execution in pairs if execution is not None}

    def _warn(self, flows: list[str]) -> None:
        for execution in self._running().values():
            if execution.flow.meta.name in flows:  # The log of that job gets the warning too.
                current_output.set(execution.context.get(current_output))
        _log.warning(
            "worker %s: tasks of flow %s are CPU-bound and share one core, because they run in "
            'threads and hold the GIL; to use all cores, set isolation="process" on the flow, or '
            "start the worker with --isolation process",
            self._worker,
            ", ".join(map(repr, flows)),
        )
