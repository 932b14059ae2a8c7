"""The limit on open files, which bounds the connections of a process.

An accepted connection takes one file descriptor, and a dialled one takes four.
"""

import errno
import socket
import sys
from contextlib import ExitStack

if sys.platform != "win32":
    import resource

_DIALLED_DESCRIPTORS = 4


def open_files_max() -> int:
    """Return how many files this process may have open. Windows has no such limit on sockets."""
    if sys.platform == "win32":
        return sys.maxsize
    soft_limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return sys.maxsize if soft_limit == resource.RLIM_INFINITY else soft_limit


def lack_of_files() -> str | None:
    """Return the reason why this process cannot dial for lack of descriptors, or None if it can."""
    try:
        with ExitStack() as sockets:
            for _ in range(_DIALLED_DESCRIPTORS):
                sockets.enter_context(socket.socket())
    except OSError as error:
        if error.errno in (errno.EMFILE, errno.ENFILE):
            return (
                f"this process has reached its limit of {open_files_max()} open files (ulimit -n)"
            )
    return None
