"""The pipe over which a process of `holon serve --processes` reports to its supervisor.

The pipe belongs to the whole process, because every engine in it reports the renewals of its lease.

A durable engine renews its *lease* regularly, which keeps other engines from taking over its jobs.
"""

import os
from contextlib import suppress

_pipes: dict[int, int] = {}  # by process id, so that a fork has none


def set_watchdog_pipe(descriptor: int) -> None:
    """Report to this pipe from now on. Writing to it must not block."""
    _pipes[os.getpid()] = descriptor


def watchdog_pipe() -> int | None:
    """Return the descriptor, or None if no supervisor watches this process."""
    return _pipes.get(os.getpid())


def report_to_watchdog(line: str) -> None:
    """Write a line, if there is a pipe."""
    descriptor = watchdog_pipe()
    if descriptor is not None:
        with suppress(OSError):  # the supervisor is suspended, or has died
            os.write(descriptor, f"{line}\n".encode())
