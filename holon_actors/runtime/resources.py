"""The resource limits of an engine, and the check of its process tree against them.

There are two kinds of limits. `memory` and `cpu` hold back *new* work while the whole process tree
exceeds them. With isolation "process", `memory` and `cpu_time` are also limits of each execution.
The probe that measures the processes (`usage.py`) is an argument of the admission check, which
does no I/O.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from holon_actors.flows.durations import Duration, seconds_of
from holon_actors.typed_values.setting_checks import check_number, invalid_setting, require
from holon_actors.typed_values.units import parse_duration, parse_size
from holon_actors.util.throttle import Throttle
from holon_actors.util.wire_names import wire_named

_WARN_AFTER_S = 10.0  # Memory may hold calls back for this long without a warning.
_WARN_EVERY_S = 600.0


@wire_named("holon_actors.runtime.resources.ResourceLimits")
@dataclass(frozen=True, kw_only=True)
class ResourceLimits:
    """Limits on the memory, CPU and time of an engine, for `Engine(resource_limits=...)`. None
    means no limit. Raises `ConfigError` if a value is out of range.

    - `cpu`: the share of the CPUs available to this process, more than 0 and at most 1.
    - `memory`: bytes, or a string such as "512MB".
    - `cpu_time`: the CPU time that one execution in a worker process may use, in seconds or as a
      string such as "5s".
    - `timeout`: the time limit of a call that has none from its caller or its flow.
    - `sample_interval`: the time between measurements; each can take some milliseconds.

    The engine applies them as follows:

    - While the whole process tree exceeds `memory` or `cpu`, the engine starts no *new* executions.
      This is called admission control. If nothing is running, the engine still starts one
      execution. It warns once `memory` has held executions back for ten seconds.
    - On Linux, memory that the processes share, such as that of libraries, counts once.
    - `cpu` is a fraction of the CPUs that the process is allowed to use. In a container, the CPU
      quota is taken into account.
    - With `isolation="process"`, the engine also enforces `memory` and `cpu_time` for each
      execution. An execution that exceeds them fails with `MemoryLimitExceeded` or
      `CpuTimeExceeded`.
    - The memory limit applies to resident memory, not to memory that is only reserved. An
      execution's memory is measured every 20 ms and when the flow finishes, so a flow can exceed
      the limit briefly. So can its CPU time, by a few seconds. Processes that the flow starts do
      not count.
    - `timeout` acts like that of `Engine.submit`, so it includes the time in the queue, and covers
      a whole stream. It replaces the default of 30 seconds of a server, but a `Router` always sends
      a timeout of its own. It does not apply to durable jobs and their steps.
    """

    cpu: float | None = None
    memory: int | str | None = None
    cpu_time: Duration | None = None
    sample_interval: Duration = 0.1
    timeout: Duration | None = None

    def __post_init__(self) -> None:
        if self.cpu is not None:
            check_number("ResourceLimits(cpu)", self.cpu)
            require(
                "ResourceLimits(cpu)", self.cpu, 0 < self.cpu <= 1, "a number above 0 and at most 1"
            )
        interval_s = seconds_of("ResourceLimits(sample_interval)", self.sample_interval, zero=True)
        object.__setattr__(self, "sample_interval", interval_s)
        if self.timeout is not None:
            object.__setattr__(self, "timeout", seconds_of("ResourceLimits(timeout)", self.timeout))
        if self.memory is not None:
            parse_size(self.memory, "ResourceLimits(memory)")
        if self.cpu_time is not None and not parse_duration(
            self.cpu_time, "ResourceLimits(cpu_time)"
        ):
            raise invalid_setting("ResourceLimits(cpu_time)", self.cpu_time, "a duration above 0")

    @property
    def memory_bytes(self) -> int | None:
        """`memory` in bytes."""
        return None if self.memory is None else parse_size(self.memory)

    @property
    def cpu_time_s(self) -> float | None:
        """`cpu_time` in seconds."""
        return None if self.cpu_time is None else parse_duration(self.cpu_time)


@dataclass(frozen=True, slots=True)
class Usage:
    """The resources that the process tree has used up to a moment."""

    cpu_s: float  # CPU time of all processes together; never decreases
    memory_bytes: int  # resident memory of all processes together


class UsageProbe(Protocol):
    """Measures the process tree. `usage.py` has the implementation for real processes."""

    @property
    def cpu_count(self) -> float:
        """The number of processors available to this process, within the quota of its container."""
        ...

    def sample(self) -> Usage:
        """Measure now."""
        ...


class AdmissionCheck:
    """Decides if new work has to wait. Measures no more often than the limits allow."""

    __slots__ = (
        "_held_s",
        "_holds_since",
        "_is_over_memory",
        "_last",
        "_limits",
        "_measured_at",
        "_over",
        "_probe",
        "_warnings",
        "interval_s",
    )

    def __init__(self, limits: ResourceLimits | None, probe: UsageProbe | None) -> None:
        self._limits = limits
        self._probe = probe
        self.interval_s = 0.0 if limits is None else parse_duration(limits.sample_interval)
        self._measured_at = -math.inf
        self._last: Usage | None = None
        self._over = False
        self._is_over_memory = False
        self._held_s = 0.0  # How long memory has held work back since it last was within its limit.
        self._holds_since: float | None = None  # The time of the last plan, if it held work back.
        self._warnings = Throttle(1, _WARN_EVERY_S)

    def is_over(self, now: float) -> bool:
        """Return True if the process tree exceeds a limit. The measurement is at most `interval_s`
        old.
        """
        limits = self._limits
        if limits is None:
            return False
        if limits.cpu is None and limits.memory is None:
            return False
        if now - self._measured_at >= self.interval_s:
            self._measure(limits, now)
        return self._over

    def note_plan(self, now: float, *, holds_work: bool) -> str | None:
        """Record whether a plan has held work back. Returns a warning if memory has done so for
        long. CPU gets no warning, because a busy engine is meant to reach that limit.
        """
        if self._holds_since is not None:
            self._held_s += now - self._holds_since
        self._holds_since = now if holds_work and self._is_over_memory else None
        if self._holds_since is None or self._held_s < _WARN_AFTER_S:
            return None
        if not self._warnings.admit(now):
            return None
        assert self._last is not None
        assert self._limits is not None
        limit = self._limits.memory
        limit_text = limit if isinstance(limit, str) else f"{limit} bytes"
        return (
            "the engine runs one call at a time, because its processes use"
            f" {self._last.memory_bytes / 1e6:.0f}MB of memory and its limit is {limit_text}: raise"
            " the limit, or use fewer worker processes"
        )

    def _measure(self, limits: ResourceLimits, now: float) -> None:
        probe = self._probe
        assert probe is not None  # engines with limits have a probe
        usage = probe.sample()
        last = self._last
        elapsed_s = now - self._measured_at
        self._last = usage
        self._measured_at = now
        memory = limits.memory_bytes
        self._is_over_memory = memory is not None and usage.memory_bytes > memory
        self._over = self._is_over_memory
        if not self._is_over_memory:
            self._held_s = 0.0
        # The first sample has no predecessor. After a long pause the average says little about the
        # present; if it lets too much work in, the next sample corrects that.
        if limits.cpu is not None and last is not None and elapsed_s > 0:
            share = (usage.cpu_s - last.cpu_s) / (elapsed_s * probe.cpu_count)
            self._over = self._over or share > limits.cpu


def usage_limits(limits: ResourceLimits | None) -> ResourceLimits | None:
    """Return `limits`, or None if they limit neither memory nor CPU, and so need no measuring."""
    if limits is None or (limits.cpu, limits.memory, limits.cpu_time) == (None, None, None):
        return None
    return limits


def probe_of(limits: ResourceLimits | None, clock: Callable[[], float]) -> UsageProbe | None:
    """Return what measures the usage, or None without limits."""
    if limits is None:
        return None
    from holon_actors.runtime.usage import ProcessTree  # noqa: PLC0415  # slow to import

    return ProcessTree(clock)
