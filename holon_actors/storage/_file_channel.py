"""Notifications through a file, which has four random bytes for each signal.

A sender replaces those of its signals, and Linux reports the write to all listeners. That leaves
nothing behind after a kill, and works between containers that share a volume.
"""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack, suppress

__all__ = ["FileChannel", "notify_through", "open_file_channel"]

_SIGNALS = range(8)
_WIDTH = 4
_IN_MODIFY = 0x2
_IN_ATTRIB = 0x4  # includes the deletion of the file


def notify_through(path: str, signals: int) -> None:
    """Send a notification, if this user may write to the file."""
    with suppress(OSError):
        file = os.open(path, os.O_WRONLY | os.O_NOFOLLOW)
        try:
            for bit in (each for each in _SIGNALS if signals >> each & 1):
                os.pwrite(file, os.urandom(_WIDTH), bit * _WIDTH)
        finally:
            os.close(file)


def open_file_channel(path: str) -> FileChannel | None:
    """Return a channel, or None on a system without inotify. Raises `OSError`."""
    with suppress(ImportError):
        return FileChannel(path) if sys.platform == "linux" else None
    return None


class FileChannel:
    """See `Channel`."""

    def __init__(self, path: str) -> None:
        import ctypes  # noqa: PLC0415 - Python may lack it, and senders need none

        libc = ctypes.CDLL(None, use_errno=True)
        with ExitStack() as opened:
            self._file = os.open(path, os.O_RDONLY)
            opened.callback(os.close, self._file)
            self._events: int = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
            if self._events < 0:
                raise OSError(ctypes.get_errno(), "inotify_init1")
            opened.callback(os.close, self._events)
            if libc.inotify_add_watch(self._events, os.fsencode(path), _IN_MODIFY | _IN_ATTRIB) < 0:
                raise OSError(ctypes.get_errno(), "inotify_add_watch")
            self._seen = self._read()
            self._opened = opened.pop_all()

    def fileno(self) -> int:
        return self._events

    def close(self) -> None:
        self._opened.close()

    def take_signals(self) -> int:
        with suppress(BlockingIOError):
            os.read(self._events, 4096)
        if not os.fstat(self._file).st_nlink:
            raise FileNotFoundError
        before, self._seen = self._seen, self._read()
        return sum(1 << bit for bit in _SIGNALS if before[bit] != self._seen[bit])

    def _read(self) -> list[int]:
        data = os.pread(self._file, len(_SIGNALS) * _WIDTH, 0)
        return [int.from_bytes(data[bit * _WIDTH : (bit + 1) * _WIDTH]) for bit in _SIGNALS]
