"""The socket file on which a host of entities or stored actors listens if it has no `bind`.

The file is in the user's runtime directory, and its name starts with the process id. A new host
removes the files that killed processes have left there. A logout removes the whole directory, so a
running host makes its file again.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import socket
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from holon_transports import TransportError

from holon_actors.actors.remote.endpoints import endpoint_url
from holon_actors.actors.runtime_folder import RuntimeFolderRefused, runtime_folder
from holon_actors.util.posix import IS_POSIX

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem

_SUFFIX = ".entities"
# The path of a socket is limited to about 100 bytes, and the file's name needs the rest.
_DIRECTORY_MAX = 75
_CHECK_S = 2.0  # The time between two checks that the file exists.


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


@contextmanager
def keeping_socket_files(systems: Iterable[ActorSystem]) -> Iterator[None]:
    """During the block, restore the file of each system that listens at a `socket_endpoint`.

    A path that the user has given is never restored: a deploy may remove it for the next server.
    """
    tasks = []
    for system in systems:
        if system.endpoint is None:
            continue
        path = Path(endpoint_url(system.endpoint).removeprefix("ipc://"))
        if path.match(f"{os.getpid()}-*{_SUFFIX}"):
            tasks.append(system._start_task(_keep_file(system, path)))
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()


async def _keep_file(system: ActorSystem, path: Path) -> None:
    while True:
        await asyncio.sleep(_CHECK_S)
        restore_if_missing(system, path)


def restore_if_missing(system: ActorSystem, path: Path) -> None:
    """Listen at the path again. The old listener stays, as it still has its connections."""
    with suppress(OSError, RuntimeFolderRefused, TransportError):  # The next call retries.
        if not path.exists():
            _restore(system, path)


def _restore(system: ActorSystem, path: Path) -> None:
    # While the user is logged out, the runtime directory is another one, and nothing matches.
    for is_short in (False, True):
        if runtime_folder(short=is_short) == path.parent:
            runtime_folder(create=True, short=is_short)
            system._remote.bind(f"ipc://{path}")
            return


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
