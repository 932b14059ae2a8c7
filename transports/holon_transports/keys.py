"""Key files: the node's own secret key, and a directory with the public keys of its peers.

`NAME.key` has a node's public key, `NAME.key_secret` both of its keys, in the format of ZeroMQ's
certificates (ZPL). A file in the directory belongs to the system after which it is named. The
directory is read again whenever its files have changed.

While a key is being rotated, `NAME.key_next` lists a second public key of that system. It counts
only beside `NAME.key`, so deleting that file still locks the system out.
"""

import errno
import os
import re
from base64 import z85decode
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from holon_actors.util.posix import IS_POSIX
from holon_transports.endpoints import SYSTEM_NAME
from holon_transports.errors import KeyFileError

__all__ = ["KeyFolder", "KeyPair", "KeyPairFiles", "read_key_pair", "write_key_pair"]

# A key is 32 bytes in Z85 (ZeroMQ RFC 32): five characters encode four bytes.
_KEY_DIGITS = 40
_NEXT_SUFFIX = ".key_next"
_FILE_BYTES_MAX = 16 * 1024
_LINE = re.compile(r'\s*(public|secret)-key\s*=\s*"([^"]*)"\s*')
_ANY_ACCESS_BY_OTHERS = 0o077
_WRITABLE_BY_OTHERS = 0o002
# A secret as Kubernetes mounts it for the group of a pod, which nobody may write to.
_MOUNTED_FOR_GROUP = 0o440


@dataclass(frozen=True)
class KeyPair:
    """The public and the secret key of a node, in Z85."""

    public: bytes
    secret: bytes = field(repr=False)


@dataclass(frozen=True)
class KeyPairFiles:
    """The files of a newly made key pair."""

    name: str
    public_key: str
    public_path: Path
    secret_path: Path


def write_key_pair(folder: str | os.PathLike[str], name: str) -> KeyPairFiles:
    """Make a key pair and write it to `NAME.key` and `NAME.key_secret`.

    The directory is created if it does not exist, with access for its owner only. Existing files
    are never replaced. Raises `KeyFileError`.
    """
    public_path = Path(folder, f"{name}.key")
    secret_path = Path(folder, f"{name}.key_secret")
    if not SYSTEM_NAME.fullmatch(name):
        raise KeyFileError(str(public_path), f"{name!r} cannot be the name of a system")
    for path in (public_path, secret_path):
        if path.exists():
            raise KeyFileError(str(path), "already exists, and keys are never overwritten")
    import zmq  # noqa: PLC0415 - only needed with keys

    public, secret = zmq.curve_keypair()
    try:
        Path(folder).mkdir(mode=0o700, parents=True, exist_ok=True)
        _write(secret_path, 0o600, _text(public, secret))
        _write(public_path, 0o644, _text(public, None))
    except OSError as error:
        raise KeyFileError(str(error.filename or folder), f"cannot be written: {error}") from error
    return KeyPairFiles(name, public.decode(), public_path, secret_path)


def read_key_pair(path: str | os.PathLike[str]) -> KeyPair:
    """Read a node's own keys. Raises `KeyFileError`, also if other users can read the file. Only
    with mode 0440 may its group do so.
    """
    keys, mode = _read(Path(path))
    # This is checked before the mode, which would be the wrong complaint about a public key file.
    if "secret" not in keys:
        raise KeyFileError(str(path), "has no secret key: pass the .key_secret file")
    if mode != _MOUNTED_FOR_GROUP:
        _reject_access(path, mode, forbidden=_ANY_ACCESS_BY_OTHERS, remedy="chmod 600")
    import zmq  # noqa: PLC0415 - only needed with keys

    if zmq.curve_public(keys["secret"]) != keys["public"]:
        raise KeyFileError(str(path), "its public key does not match its secret key")
    return KeyPair(keys["public"], keys["secret"])


class KeyFolder:
    """The public keys of a node's peers. Raises `KeyFileError` if the directory cannot be used."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.path = Path(path)
        self.problems: tuple[KeyFileError, ...] = ()
        self._stamps: dict[str, tuple[int, int, int]] = {}
        self._by_name: dict[str, bytes] = {}
        self._next_by_name: dict[str, bytes] = {}
        self._by_key: dict[bytes, str] = {}
        if not self.path.is_dir():
            raise KeyFileError(
                str(path), "is not a directory: expected one with the peers' .key files"
            )
        # Kubernetes mounts directories read-only, but with the mode of /tmp.
        if _mode_of(self.path.stat()) & _WRITABLE_BY_OTHERS and not _is_read_only(self.path):
            raise KeyFileError(str(path), f"is writable by all users: chmod o-w {path}")
        self.refresh()
        if self.problems:
            raise self.problems[0]

    @property
    def names(self) -> Mapping[str, bytes]:
        """The public keys by system name."""
        return self._by_name

    def key_of(self, name: str) -> bytes:
        """Return the public key of a peer. Raises `KeyFileError` if there is none."""
        key = self._by_name.get(name)
        if key is None:
            path = self.path / f"{name}.key"
            raise KeyFileError(str(path), f"is missing: copy the public key of {name!r} there")
        return key

    def keys_of(self, name: str) -> tuple[bytes, ...]:
        """Return `key_of` a peer, followed by its next key if it has one."""
        key = self.key_of(name)
        next_key = self._next_by_name.get(name, key)
        return (key,) if next_key == key else (key, next_key)

    def name_of(self, key: bytes) -> str | None:
        """Return the name of the system that has this public key, or None if the key is unknown."""
        return self._by_key.get(key)

    def refresh(self) -> bool:
        """Read the directory again if its files have changed. Returns whether they have.

        A file that cannot be used is ignored and reported in `problems`.
        """
        stamps = self._file_stamps()
        if stamps == self._stamps:
            return False
        self._stamps = stamps
        problems = []
        self._by_name = {}
        self._next_by_name = {}
        self._by_key = {}
        for file in sorted(stamps, key=lambda file: (file.endswith(_NEXT_SUFFIX), file)):
            try:
                self._add_file(self.path / file)
            except KeyFileError as error:
                problems.append(error)
        self.problems = tuple(problems)
        return True

    def _file_stamps(self) -> dict[str, tuple[int, int, int]]:
        """Return the time of change, the size and the inode of each key file, by its name."""
        stamps = {}
        try:
            with os.scandir(self.path) as entries:
                for entry in entries:
                    if entry.name.endswith((".key", _NEXT_SUFFIX)):
                        try:
                            status = entry.stat()
                        except FileNotFoundError:
                            continue  # The file was just renamed, or Kubernetes is removing it.
                        stamps[entry.name] = (status.st_mtime_ns, status.st_size, status.st_ino)
        except OSError as error:
            if error.errno in (errno.EMFILE, errno.ENFILE):
                return self._stamps  # A lack of descriptors revokes no key.
            return {}  # the directory is gone, so no peer is authorised any more
        return stamps

    def _add_file(self, path: Path) -> None:
        is_next = path.suffix == _NEXT_SUFFIX
        if is_next and path.stem not in self._by_name:
            return
        keys, mode = _read(path)
        _reject_access(path, mode, forbidden=_WRITABLE_BY_OTHERS, remedy="chmod o-w")
        key = keys["public"]
        other = self._by_key.get(key)
        if other not in (None, path.stem):
            raise KeyFileError(
                str(path), f"has the same key as {other}.key: each system needs its own key"
            )
        keys_by_name = self._next_by_name if is_next else self._by_name
        keys_by_name[path.stem] = key
        self._by_key[key] = path.stem


def _mode_of(status: os.stat_result) -> int:
    """Return the permission bits of a file. Windows has access lists instead, and makes up bits
    that allow everything, so there this returns none.
    """
    return status.st_mode & 0o777 if IS_POSIX else 0


def _is_read_only(directory: Path) -> bool:
    """Return whether the file system of a directory takes no changes, whatever the modes allow."""
    return bool(os.statvfs(directory).f_flag & os.ST_RDONLY)


def _write(path: Path, mode: int, text: str) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with os.fdopen(descriptor, "w", encoding="ascii") as file:
        file.write(text)


def _text(public: bytes, secret: bytes | None) -> str:
    lines = ["#   A ZeroMQ CURVE certificate, made by `holon keygen`."]
    if secret is not None:
        lines.append("#   It has the SECRET key: do not share it, and keep its permissions.")
    lines += ["", "metadata", "curve", f'    public-key = "{public.decode()}"']
    if secret is not None:
        lines.append(f'    secret-key = "{secret.decode()}"')
    return "\n".join(lines) + "\n"


def _reject_access(path: str | os.PathLike[str], mode: int, *, forbidden: int, remedy: str) -> None:
    if mode & forbidden:
        raise KeyFileError(
            str(path), f"other users have too much access (mode {mode:04o}): {remedy} {path}"
        )


def _read(path: Path) -> tuple[dict[str, bytes], int]:
    """Return the keys in a file, by "public" and "secret", and the file's mode."""
    try:
        with path.open("rb") as file:
            mode = _mode_of(os.fstat(file.fileno()))
            lines = file.read(_FILE_BYTES_MAX).decode("utf-8", "replace").splitlines()
    except OSError as error:
        raise KeyFileError(str(path), f"cannot be read: {error.strerror}") from error
    keys = {}
    for line in lines:
        match = _LINE.fullmatch(line)
        if match:
            kind, key = match.groups()
            keys[kind] = key.encode()
    if "public" not in keys:
        raise KeyFileError(str(path), "has no public key: create key files with `holon keygen`")
    if not all(map(_is_key, keys.values())):
        raise KeyFileError(str(path), "contains an invalid key")
    return keys, mode


def _is_key(key: bytes) -> bool:
    """Return whether a text is valid Z85 for 32 bytes."""
    try:
        z85decode(key)
    except ValueError:
        return False
    return len(key) == _KEY_DIGITS
