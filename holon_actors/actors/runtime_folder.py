"""The runtime directory, in which clients find the user's systems on this machine without an
address.

The directory is `$XDG_RUNTIME_DIR/holon`, or `holon-<uid>` in the directory for temporary files.
The user owns it, and its mode is 0700. A system with a local socket has two files there: the
socket, and an entry that describes the system. An entry is stale if its process has ended or its
socket does not respond. `local_systems` and systems that start remove stale entries.

A service has no `XDG_RUNTIME_DIR`, and a login shell has one. So commands also look in the
directory that they would have with the other environment.
"""

import errno
import json
import os
import secrets
import socket
import stat
import tempfile
from contextlib import suppress
from dataclasses import asdict, dataclass
from itertools import islice
from pathlib import Path

from holon_actors.actors.errors import AttachError
from holon_actors.errors import ConfigError
from holon_actors.typed_values.setting_checks import require_posix
from holon_actors.util.wire_names import wire_named

_FORMAT = 1
_ENTRY_MAX = 16_384
# Bytes in the path of a Unix socket: a little less than the smallest limit of any platform.
_SOCKET_PATH_MAX = 100
# Entries of other systems that a system checks when it starts.
_SWEPT_MAX = 200


@wire_named("holon_actors.actors.admin.errors.RuntimeFolderRefused")
class RuntimeFolderRefused(AttachError, ConfigError):
    """The runtime directory, where local systems are found, cannot be used safely.

    `path` is the directory, and `reason` the fault.
    """

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(f"{path}: {reason}")
        self.path = path
        self.reason = reason


@dataclass(frozen=True)
class LocalSystem:
    """A system of this user on this machine. `socket` is the path of its local socket."""

    name: str
    pid: int
    endpoint: str | None
    socket: str


def runtime_folder(*, create: bool = False, short: bool = False) -> Path:
    """Return the runtime directory, which is made first if `create` is true. With `short`, return
    one in /tmp, for a socket whose path would be too long in the usual one.

    Raises `RuntimeFolderRefused` if the directory cannot be made, or other users could write to it.
    Raises `ConfigError` on Windows, which has none.
    """
    require_posix("finding a local system or cluster without its tcp:// address")
    runtime = os.environ.get("XDG_RUNTIME_DIR")
    if short:
        directory = Path(f"/tmp/holon-{os.getuid()}")  # noqa: S108  # `_check` verifies it below.
    elif runtime and _is_our_own(runtime):
        directory = Path(runtime) / "holon"
    else:
        directory = Path(tempfile.gettempdir()) / f"holon-{os.getuid()}"
    if create:
        try:
            directory.mkdir(mode=0o700, exist_ok=True)
        except OSError as error:
            raise RuntimeFolderRefused(str(directory), error.strerror or str(error)) from error
    if directory.exists() or directory.is_symlink():
        _check(directory)
    return directory


def _is_our_own(runtime: str) -> bool:
    """Return True if the directory `runtime` belongs to this user.

    Under `sudo`, root may have the environment of another user. If root made the `holon` directory
    there, that user could no longer attach to any system.
    """
    try:
        status = Path(runtime).stat()
    except OSError:
        return False
    return stat.S_ISDIR(status.st_mode) and status.st_uid == os.getuid()


def _check(directory: Path) -> None:
    """Raise `RuntimeFolderRefused` unless this is a directory that only this user can access."""
    status = directory.lstat()
    if not stat.S_ISDIR(status.st_mode):
        raise RuntimeFolderRefused(str(directory), "is not a directory")
    if status.st_uid != os.getuid():
        raise RuntimeFolderRefused(
            str(directory), f"belongs to user {status.st_uid}, not to this user"
        )
    if stat.S_IMODE(status.st_mode) & 0o077:
        raise RuntimeFolderRefused(
            str(directory), "is accessible to other users: run chmod 700 on it"
        )


class Place:
    """The files of a system in the runtime directory."""

    def __init__(self, pid: int) -> None:
        """Raises `RuntimeFolderRefused` if the directory cannot be used."""
        directory = runtime_folder(create=True)
        _sweep(directory)
        # A process may start many systems, even within a millisecond.
        stem = f"{pid}-{secrets.token_hex(4)}"
        self.socket = directory / f"{stem}.sock"
        self._entry = directory / f"{stem}.json"
        if len(os.fsencode(self.socket)) > _SOCKET_PATH_MAX:
            raise RuntimeFolderRefused(str(directory), "its path is too long for a socket")

    def announce(self, name: str, pid: int, endpoint: str | None) -> None:
        """Write the entry atomically. The socket must listen already."""
        entry = asdict(LocalSystem(name, pid, endpoint, str(self.socket)))
        draft = self._entry.with_suffix(".tmp")
        draft.write_text(json.dumps({"format": _FORMAT, **entry}), encoding="utf-8")
        draft.replace(self._entry)

    @property
    def is_intact(self) -> bool:
        """False once a logout, or a cleanup of temporary files, has removed one of the files."""
        # Unlike `Path.exists`, `os.path.exists` never raises.
        return os.path.exists(self.socket) and os.path.exists(self._entry)  # noqa: PTH110

    def remove(self) -> None:
        """Remove the files of the system."""
        _remove(self._entry)


def local_systems() -> list[LocalSystem]:
    """Return the local systems that respond, sorted by name and process. Removes stale entries.

    Raises `RuntimeFolderRefused` if the directory is not safe to use.
    """
    return _systems_in(runtime_folder())


def systems_elsewhere() -> list[LocalSystem]:
    """Like `local_systems`, for the systems of this user that have another runtime directory."""
    systems = []
    for directory in folders_elsewhere():
        with suppress(OSError):  # Removing a stale entry fails if the directory is read-only.
            systems += _systems_in(directory)
    return systems


def folders_elsewhere() -> list[Path]:
    """Return the runtime directories that this user's processes have with another environment."""
    uid = os.getuid()
    directories = {Path(f"/run/user/{uid}/holon"), Path(tempfile.gettempdir()) / f"holon-{uid}"}
    usable = []
    for directory in sorted(directories - {runtime_folder()}):
        with suppress(OSError, RuntimeFolderRefused):  # It is missing, or is not this user's.
            _check(directory)
            usable.append(directory)
    return usable


def _systems_in(directory: Path) -> list[LocalSystem]:
    if not directory.is_dir():
        return []
    systems = []
    for path in sorted(directory.glob("*.json")):
        entry = _read(path)
        if entry is None:
            continue
        if _responds(entry):
            systems.append(entry)
        else:
            _remove(path)
    return sorted(systems, key=lambda entry: (entry.name, entry.pid, entry.socket))


def _sweep(directory: Path) -> None:
    """Remove the files of processes that were killed.

    Without this they would pile up on machines where no client calls `local_systems`.
    """
    for path in islice(directory.glob("*.json"), _SWEPT_MAX):
        entry = _read(path)
        # The process number alone is no proof: another container may share the directory but have
        # its own process numbers.
        if entry is not None and not _runs(entry.pid) and not _responds(entry):
            _remove(path)


def _runs(pid: int) -> bool:
    try:
        os.kill(pid, 0)  # Signal 0 only checks that the process exists.
    except ProcessLookupError:
        return False
    except OSError:
        pass  # The process runs, but belongs to another user.
    return True


def _remove(entry: Path) -> None:
    entry.unlink(missing_ok=True)
    entry.with_suffix(".sock").unlink(missing_ok=True)


def _read(path: Path) -> LocalSystem | None:
    """Read an entry. Returns None for any other file: later versions may use other formats."""
    try:
        with path.open(encoding="utf-8") as file:
            value = json.loads(file.read(_ENTRY_MAX))
        if value["format"] != _FORMAT:
            return None
        endpoint = None if value["endpoint"] is None else str(value["endpoint"])
        # The socket is next to the entry. The path in the entry is wrong if the file was copied.
        socket_path = str(path.with_suffix(".sock"))
        return LocalSystem(str(value["name"]), int(value["pid"]), endpoint, socket_path)
    except OSError, ValueError, KeyError, TypeError:
        return None


def _responds(entry: LocalSystem) -> bool:
    """Return True if a process listens at the socket.

    The operating system closes the socket of a process that has ended, while the number of the
    process may have been given to another one.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)
        code = probe.connect_ex(entry.socket)
    return code in (0, errno.EAGAIN, errno.EINPROGRESS)
