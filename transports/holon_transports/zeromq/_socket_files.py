"""Creates and removes the socket files of `ipc://` endpoints safely.

libzmq replaces any file at the path without a check, and does not remove its own file on close.
This module checks the path before binding, and removes the file afterwards.
"""

import contextlib
import os
import socket
import stat
from collections.abc import Iterator
from pathlib import Path

from holon_transports.endpoints import (
    IpcEndpoint,
)
from holon_transports.errors import EndpointInUse, InvalidEndpoint


def check_free(endpoint: IpcEndpoint) -> None:
    """Check that the path is free, or has a socket file at which no process listens any more.

    Raises `EndpointInUse` if a process listens there, `InvalidEndpoint` if no socket file can be
    made at the path.
    """
    path = Path(endpoint.path)
    if not path.parent.is_dir():
        raise InvalidEndpoint(str(endpoint), "its directory does not exist")
    try:
        mode = path.lstat().st_mode
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(mode):
        raise InvalidEndpoint(str(endpoint), "the path exists and is not a socket")
    if _is_listening(path):
        raise EndpointInUse(str(endpoint))


def _is_listening(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        try:
            probe.connect(os.fspath(path))
        except ConnectionRefusedError, FileNotFoundError:
            return False
        except OSError:
            return True  # its backlog is full, or access is denied: a process does listen
    return True


class SocketFile:
    """A socket file that was just bound to."""

    def __init__(self, path: str) -> None:
        self._path = Path(path)
        self._identity = self._read_identity()

    def remove(self) -> None:
        """Remove the file, unless another process has replaced it since."""
        if self._read_identity() == self._identity:
            self._path.unlink(missing_ok=True)

    def _read_identity(self) -> tuple[int, int] | None:
        try:
            status = self._path.lstat()
        except OSError:
            return None
        return status.st_dev, status.st_ino


@contextlib.contextmanager
def private_umask() -> Iterator[None]:
    """Create files with access for this user only, from the first moment on."""
    previous_umask = os.umask(0o177)
    try:
        yield
    finally:
        os.umask(previous_umask)
