"""The socket file on which a host of entities listens if it has no `--bind`.

The file is in the user's runtime directory, and its name starts with the process id. A new host
removes the files that killed processes have left there.

An *entity* is an actor whose state is kept in a store, and its *host* is the process that runs it.
Other processes send their asks to this socket.
"""

from __future__ import annotations

import os
import secrets
import socket
from contextlib import suppress
from pathlib import Path

from holon_actors.actors.admin.runtime_folder import runtime_folder
from holon_actors.util.posix import IS_POSIX

_SUFFIX = ".entities"
# The path of a socket is limited to about 100 bytes, and the file's name needs the rest.
_DIRECTORY_MAX = 75


def socket_endpoint() -> str:
    """Return a new endpoint that the user's processes on this machine can reach. Raises
    `RuntimeFolderRefused`.
    """
    if not IS_POSIX:  # Python has no socket files on Windows.
        return "tcp://127.0.0.1:0"
    directory = runtime_folder(create=True)
    if len(os.fsencode(directory)) > _DIRECTORY_MAX:
        directory = runtime_folder(create=True, short=True)
    for path in directory.glob(f"*{_SUFFIX}"):
        with suppress(OSError, ValueError):
            if _is_stale(path):
                path.unlink()
    return f"ipc://{directory}/{os.getpid()}-{secrets.token_hex(4)}{_SUFFIX}"


def _is_stale(path: Path) -> bool:
    """Return whether a killed process has left the socket file behind.

    That no process has the id in the file's name is not enough. A host in another container is not
    visible by its id, but its socket still accepts connections.
    """
    import psutil  # noqa: PLC0415  # keeps startup fast

    pid, _, _ = path.name.partition("-")
    if psutil.pid_exists(int(pid)):
        return False
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        try:
            probe.connect(str(path))
        except ConnectionRefusedError:
            return True
    return False
