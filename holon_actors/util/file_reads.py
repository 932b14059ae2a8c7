"""Reads a part of a file whose descriptor other threads read too."""

import os
import threading

_position_lock = threading.Lock()


def read_at(descriptor: int, size: int, offset: int) -> bytes:
    """Return up to `size` bytes from `offset` on, and keep the descriptor's position."""
    if hasattr(os, "pread"):
        return os.pread(descriptor, size, offset)
    # Windows can read only at the position, which all duplicates of a descriptor share.
    with _position_lock:
        position = os.lseek(descriptor, 0, os.SEEK_CUR)
        os.lseek(descriptor, offset, os.SEEK_SET)
        try:
            return os.read(descriptor, size)
        finally:
            os.lseek(descriptor, position, os.SEEK_SET)
