"""Identifies the process of an engine, so that others on its machine notice its exit at once.

An engine writes `this_process` into its *lease*, the row that shows that it is alive. Without that,
the others would have to wait until the lease has expired.
"""

import os
import socket
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

import psutil

from holon_actors.persistence.rows import EngineProcess, Lease


def this_process() -> list[Any]:
    """Return what `Lease.process` holds."""
    return [*EngineProcess(_machine(), os.getpid(), _token(os.getpid()))]


def engine_in_words(lease: Lease) -> str:
    """Return the id of an engine with its process and host, by which an operator can find it."""
    if not lease.process:
        return lease.engine
    process = EngineProcess(*lease.process)
    host, _, _ = process.machine.partition(" ")
    return f"{lease.engine} (process {process.pid} on {host})"


def is_gone(process: list[Any]) -> bool:
    """Return True if a process is known to have exited."""
    machine, pid, token = EngineProcess(*process)
    if machine != _machine():
        return False
    if pid == os.getpid():
        return token != _token(pid)
    with suppress(psutil.Error):
        if psutil.Process(pid).status() == psutil.STATUS_ZOMBIE:
            return True
    return not psutil.pid_exists(pid)


@cache
def _token(pid: int) -> bytes:
    """Return random bytes that tell this process from an earlier one with the same id."""
    return os.urandom(8)


@cache
def _machine() -> str:
    """Return a name that processes have in common only if they see each other's ids."""
    parts = [socket.gethostname()]
    with suppress(OSError):
        parts.append(Path("/proc/sys/kernel/random/boot_id").read_text().strip())
        parts.append(str(Path("/proc/self/ns/pid").readlink()))
    return " ".join(parts)
