"""The socket file on which a host of entities listens if it has no `--bind`."""

from __future__ import annotations

import os
import secrets
import socket
from contextlib import suppress
from pathlib import Path

from holon_actors.actors.admin.runtime_folder import runtime_folder

_SUFFIX = ".entities"
_DIRECTORY_MAX = 75  # bytes, which leaves space for the name in the path of a socket


def socket_endpoint() -> str:
    """Return a new endpoint that the user's processes on this machine can reach. Raises
    `RuntimeFolderRefused`.
    """
    directory = runtime_folder(create=True)
    if len(os.fsencode(directory)) > _DIRECTORY_MAX:
        directory = runtime_folder(create=True, short=True)
    for path in directory.glob(f"*{_SUFFIX}"):
        with suppress(OSError, ValueError):
            if _is_stale(path):
                path.unlink()
    return f"ipc://{directory}/{os.getpid()}-{secrets.token_hex(4)}{_SUFFIX}"


def _is_stale(path: Path) -> bool:
    """Return whether a killed process has left the file. One in another container has no process
    id here, but accepts connections.
    """
    with suppress(ProcessLookupError):
        os.kill(int(path.name.partition("-")[0]), 0)
        return False
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        try:
            probe.connect(str(path))
        except ConnectionRefusedError:
            return True
    return False
