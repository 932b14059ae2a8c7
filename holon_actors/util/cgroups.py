"""The share of the machine that this process may use: containers limit it by Linux control groups.

`os.cpu_count()` and the total memory of the machine ignore these limits. Reads both versions of
control groups. A limit of any group above that of the process counts too.
"""

import os
from collections.abc import Iterator
from pathlib import Path

_ROOT = Path("/")
_NO_LIMIT_BYTES = 1 << 60
_MOUNTS = "sys/fs/cgroup"


def available_cores(root: Path = _ROOT) -> float:
    """Return the number of cores that this process may keep busy, which need not be whole."""
    affinity = getattr(os, "sched_getaffinity", None)
    machine_cores = os.cpu_count() or 1
    cores = machine_cores if affinity is None else len(affinity(0))
    return min(cores, cpu_quota(root) or cores)


def cpu_quota(root: Path = _ROOT) -> float | None:
    """Return the processor seconds per second that the process may use, or None without a limit."""
    quotas = []
    for directory in _directories(root, "cpu"):
        limit, _, period = _read(directory / "cpu.max").partition(" ")
        limit = limit or _read(directory / "cpu.cfs_quota_us")
        period = period or _read(directory / "cpu.cfs_period_us")
        if limit.isdecimal() and period.isdecimal() and int(limit) and int(period):
            quotas.append(int(limit) / int(period))
    return min(quotas, default=None)


def memory_quota(root: Path = _ROOT) -> int | None:
    """Return the bytes of memory that the control group may use, or None without a limit."""
    names = "memory.max", "memory.limit_in_bytes"
    texts = [
        _read(directory / name) for directory in _directories(root, "memory") for name in names
    ]
    # Version 1 has a number that is larger than any memory instead of no limit.
    limits = [int(text) for text in texts if text.isdecimal()]
    return min((limit for limit in limits if limit < _NO_LIMIT_BYTES), default=None)


def _directories(root: Path, controller: str) -> Iterator[Path]:
    """Yield the directories of the process's groups that limit `controller`."""
    for line in _read(root / "proc/self/cgroup").splitlines():
        _, _, rest = line.partition(":")
        controllers, _, path = rest.partition(":")
        if controllers and controller not in controllers.split(","):
            continue
        mounts = [controllers, controller] if controllers else ["", "unified"]
        # In a container, the path may be that of the host, and the mount that of the container.
        group = Path(path.lstrip("/"))
        for mount in mounts:
            for ancestor in (group, *group.parents):
                yield root / _MOUNTS / mount / ancestor


def _read(file: Path) -> str:
    try:
        return file.read_text().strip()
    except OSError:  # another system, or no such limit
        return ""
