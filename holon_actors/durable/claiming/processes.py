"""Checks whether the process of another engine on this machine is gone."""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

import psutil

__all__ = ["is_gone", "this_process"]


def this_process() -> list[Any]:
    """Return the machine, the process id, and what distinguishes it from others with that id."""
    return [_machine(), os.getpid(), _token(os.getpid())]


def is_gone(process: list[Any]) -> bool:
    """Return True if a process is known to have exited."""
    machine, pid, token = process
    if machine != _machine():
        return False
    if pid == os.getpid():
        return bool(token != _token(pid))
    with suppress(psutil.Error):
        if psutil.Process(pid).status() == psutil.STATUS_ZOMBIE:
            return True
    return not psutil.pid_exists(pid)


@cache
def _token(pid: int) -> bytes:
    return os.urandom(8)


@cache
def _machine() -> str:
    """Return a name that processes have in common only if they see each other's ids."""
    parts = [socket.gethostname()]
    with suppress(OSError):
        parts.append(Path("/proc/sys/kernel/random/boot_id").read_text().strip())
        parts.append(str(Path("/proc/self/ns/pid").readlink()))
    return " ".join(parts)
