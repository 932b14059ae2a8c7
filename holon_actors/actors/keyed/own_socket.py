"""Where a host of stored actors listens, and what that shows other hosts of its process.

A host without `bind` listens on a private socket file. Each host locks a file in the runtime
directory. A lock that is free proves that the process has ended. A missing file proves nothing.

A copy of that file, as in an image of the disk, is free while its host still runs. So a host with
`bind`, which may share its store with such a clone, writes into the file which one it has locked.

A host on another machine has no such proof. That its address refuses connections is a strong sign,
unless a proxy stands in between.
"""

from __future__ import annotations

import asyncio
import hashlib
import ipaddress
import os
import socket
import weakref
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from holon_transports import TransportError

from holon_actors.actors.keyed.core.entries import Entry
from holon_actors.actors.keyed.options import Hosting
from holon_actors.actors.remote.endpoints import endpoint_url
from holon_actors.actors.runtime_folder import RuntimeFolderRefused, runtime_folder
from holon_actors.errors import ConfigError
from holon_actors.util.forks import register_at_fork
from holon_actors.util.loops.loop_clock import is_simulated
from holon_actors.util.posix import IS_POSIX

if IS_POSIX:
    import fcntl

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem

_LOCK_SUFFIX = ".lock"
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")  # Only Linux has this.
_WILDCARDS = ("0.0.0.0", "::", "*")  # noqa: S104  # These are only compared.
_LOOKUP_BEATS = 5  # A new pod's name may take a while to resolve, so the lookup is repeated.

# The systems of this process that host stored actors, by their address and incarnation.
_local_hosts: weakref.WeakValueDictionary[tuple[str, int], ActorSystem]
_local_hosts = weakref.WeakValueDictionary()
register_at_fork(after_in_child=_local_hosts.clear)


class OwnSocket:
    """The socket of one system. `address`, `endpoint` and `interface` are those of an `Entry`."""

    def __init__(self, system: ActorSystem) -> None:
        self._system = system
        self.address = system._remote.addresses.endpoint
        self.endpoint = system.endpoint or ""
        self.interface = ""
        self._file: Path | None = None
        self._lock: Path | None = None
        self._unlock: weakref.finalize[[int], OwnSocket] | None = None
        self._lookup: asyncio.Task[None] | None = None
        _local_hosts[self.address, system.incarnation] = system
        # A host that cannot listen or lock still serves, and dials the others.
        with suppress(OSError, RuntimeFolderRefused, TransportError):
            if system.endpoint is None:
                self._listen_privately()
            elif not is_simulated(system.loop) and _BOOT_ID.exists():
                directory = runtime_folder(create=True)
                self._take_lock(directory / _name_bound_lock(self.address, system.incarnation))
        if self.endpoint and self._file is None:
            self._find_interface()

    def _listen_privately(self) -> None:
        system = self._system
        if is_simulated(system.loop):
            name = self.address.replace(":", "-")
            self.endpoint = system._remote.bind(f"sim://{name}")
            return
        from holon_actors.actors.keyed.socket_file import socket_endpoint  # noqa: PLC0415  # for a fast start

        self.endpoint = system._remote.bind(socket_endpoint())
        self._file = _find_socket_file(self.endpoint)
        if self._file is not None:
            self._take_lock(_name_lock(self._file))

    def _take_lock(self, lock: Path) -> None:
        descriptor = os.open(lock, os.O_WRONLY | os.O_CREAT, 0o600)
        self._lock = lock
        self._unlock = weakref.finalize(self, os.close, descriptor)
        # The exit may still run the last hooks, and frees the lock by itself.
        self._unlock.atexit = False
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        if self._file is None:
            os.write(descriptor, _identify_file(descriptor))

    def _find_interface(self) -> None:
        advertised = urlsplit(endpoint_url(self.endpoint))
        bound = urlsplit(endpoint_url(self._system._remote.addresses.bound or self.endpoint))
        if advertised.scheme != "tcp":
            self.interface = advertised.scheme if advertised == bound else ""
        elif bound.scheme == "tcp" and advertised.port == bound.port:
            host = advertised.hostname or ""
            if _is_ip_address(host):
                self._choose_interface([host], bound.hostname)
            else:
                self._lookup = self._system._start_task(self._look_up(host, bound.hostname))

    async def _look_up(self, host: str, bound_host: str | None) -> None:
        while not is_simulated(self._system.loop):
            with suppress(OSError):
                found = await self._system.loop.getaddrinfo(host, None)
                self._choose_interface([str(address[0]) for *_, address in found], bound_host)
                return
            await asyncio.sleep(_LOOKUP_BEATS * self._system.heartbeat)

    def _choose_interface(self, ip_addresses: list[str], bound_host: str | None) -> None:
        for ip_address in ip_addresses:
            if ip_address == bound_host or (bound_host in _WILDCARDS and has_interface(ip_address)):
                self.interface = ip_address

    def restore_file(self) -> None:
        """Listen again if a logout or a cleaner of temporary files has removed the socket file."""
        if self._file is not None:
            from holon_actors.actors.keyed.socket_file import restore_if_missing  # noqa: PLC0415

            restore_if_missing(self._system, self._file)

    def close(self, *, may_have_entry: bool) -> None:
        """Free the lock, as no actor is left. Its file stays for as long as an entry needs it."""
        _local_hosts.pop((self.address, self._system.incarnation), None)
        if self._lookup is not None:
            self._lookup.cancel()
        if self._lock is not None and not may_have_entry:
            self._lock.unlink(missing_ok=True)
        if self._unlock is not None:
            self._unlock()


def has_ended(entry: Entry) -> bool:
    """Return whether the lock of a host shows that it has ended."""
    file = _find_lock(entry)
    if file is None:
        return False
    try:
        with file.open("rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
            return not entry.has_bind or lock.read() == _identify_file(lock.fileno())
    except OSError:
        return False


def remove_lock(entry: Entry) -> None:
    """Remove the lock file of a host that has ended, and that the store no longer lists."""
    file = _find_lock(entry)
    if file is not None and has_ended(entry):
        with suppress(OSError):
            file.unlink()


def has_stopped_loop(entry: Entry) -> bool:
    """Return whether a host is a system of this process whose event loop does not run."""
    system = _local_hosts.get((entry.address, entry.process))
    return system is not None and not system.loop.is_running()


def check_no_other_class(system: ActorSystem, hosting: Hosting) -> None:
    """Raise `ConfigError` if another system of this process would run its own class for the keys.

    A host without `bind` leaves all keys to an older one, such as that of a notebook's last cell.
    """
    if is_simulated(system.loop):
        return  # Each node stands for a process.
    for other in _local_hosts.copy().values():
        keyed = other._keyed_actors
        if other is system or keyed.is_leaving or not other.loop.is_running():
            continue
        entry = keyed.names.get(hosting.name)
        if entry is None or entry.host is None:
            continue
        states = entry.host.states
        has_same_store = states is not None and states.roster_rows.is_at(hosting.store)
        if has_same_store and entry.host.hosting.cls is not hosting.cls:
            raise ConfigError(
                f"cluster.host({hosting.cls.__name__}): the open system {other.name!r} of this"
                f" process hosts {hosting.name!r} on this store with another class, such as an"
                " earlier definition, and would keep the keys; shut that system down first"
            )


@lru_cache(maxsize=1_024)
def has_interface(interface: str) -> bool:
    """Return whether this machine has the `interface` of an entry."""
    if not _is_ip_address(interface):
        return True
    family = socket.AF_INET6 if ":" in interface else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((interface, 0))
    except OSError:
        return False
    return True


def _is_ip_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def _find_socket_file(endpoint: str) -> Path | None:
    url = endpoint_url(endpoint) if endpoint else ""
    return Path(url.removeprefix("ipc://")) if url.startswith("ipc://") and IS_POSIX else None


def _name_lock(socket_file: Path) -> Path:
    return socket_file.with_name(socket_file.name + _LOCK_SUFFIX)


def _name_bound_lock(address: str, incarnation: int) -> str:
    digest = hashlib.blake2b(f"{address} {incarnation}".encode(), digest_size=16)
    return digest.hexdigest() + _LOCK_SUFFIX


def _find_lock(entry: Entry) -> Path | None:
    if not entry.has_bind:
        socket_file = _find_socket_file(entry.endpoint)
        return None if socket_file is None else _name_lock(socket_file)
    with suppress(RuntimeError):  # No event loop is running.
        if is_simulated(asyncio.get_running_loop()):
            return None
    try:
        return runtime_folder() / _name_bound_lock(entry.address, entry.process)
    except OSError, ConfigError:  # The directory is not safe, or this is Windows.
        return None


def _identify_file(descriptor: int) -> bytes:
    """Return bytes that differ for each copy of an open file, here or on another machine."""
    status = os.fstat(descriptor)
    return b"%d %d %b" % (status.st_dev, status.st_ino, _BOOT_ID.read_bytes())
