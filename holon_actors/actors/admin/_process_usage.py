"""What this process uses of the machine."""

from __future__ import annotations

import os
from pathlib import Path

__all__ = ["process_usage"]

_STATM = Path("/proc/self/statm")


def process_usage() -> dict[str, float]:
    """Return the processor time in seconds, of all threads together, and the resident memory."""
    times = os.times()
    return {"cpu_s": times.user + times.system, "memory_bytes": _resident_bytes()}


def _resident_bytes() -> int:
    try:
        return int(_STATM.read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:  # it is not Linux
        import psutil  # noqa: PLC0415  # slow to import

        resident: int = psutil.Process().memory_info().rss
        return resident
