"""The TLS files of a command, which are loaded again when they change.

Each handshake checks the files, so no signal or timer is needed. Open connections keep their
certificate.
"""

import errno
import logging
import ssl
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from holon_actors.cli.servers.logs import notice
from holon_actors.errors import MissingExtra

_NO_PASSWORD = ""  # with None, OpenSSL would ask for a password at the terminal

_log = logging.getLogger("holon_actors")


def server_context(certificate: str, key: str, clients: str | None) -> ssl.SSLContext:
    """Return a server's context. Raises `OSError`, which includes `SSLError`."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(certificate, key, password=_NO_PASSWORD)
    if clients is not None:
        context.load_verify_locations(clients)
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def client_context(certificate: str | None, key: str | None, servers: str | None) -> ssl.SSLContext:
    """Return a client's context. Raises `OSError`."""
    context = ssl.create_default_context(cafile=servers)
    if certificate is not None:
        context.load_cert_chain(certificate, key, password=_NO_PASSWORD)
    return context


def renewed_client_context(
    certificate: str | None, key: str | None, servers: str | None
) -> ssl.SSLContext:
    """Return a client's context for an event loop, which follows the files. Raises `OSError`."""
    files = _Files(client_context, certificate, key, servers)
    return _delegating(ssl.PROTOCOL_TLS_CLIENT, files.current)


class ServerCertificates:
    """A certificate, its key, and the authorities of clients. Raises `OSError`."""

    def __init__(self, certificate: str, key: str, clients: str | None) -> None:
        self._files = _Files(_Loaded.of, certificate, key, clients)
        self._checks_clients = clients is not None

    def http_context(self) -> ssl.SSLContext:
        """Return a context for an event loop, which follows the files."""
        return _delegating(ssl.PROTOCOL_TLS_SERVER, lambda: self._files.current().context)

    def grpc_credentials(self) -> Any:
        """Return credentials that follow the files."""
        try:
            import grpc  # noqa: PLC0415  # an optional dependency
        except ImportError as error:
            raise MissingExtra("grpc", "--grpc") from error
        last_loaded: _Loaded | None = None

        def changed_configuration() -> Any:
            """Return the new configuration, or None if the files have not changed."""
            nonlocal last_loaded
            loaded = self._files.current()
            if loaded is last_loaded:
                return None
            last_loaded = loaded
            pairs = [(loaded.key, loaded.certificate)]
            return grpc.ssl_server_certificate_configuration(pairs, loaded.clients)

        return grpc.dynamic_ssl_server_credentials(
            changed_configuration(), changed_configuration, self._checks_clients
        )


@dataclass(frozen=True)
class _Loaded:
    """The valid files of a server."""

    certificate: bytes
    key: bytes = field(repr=False)
    clients: bytes | None
    context: ssl.SSLContext

    @classmethod
    def of(cls, certificate: str, key: str, clients: str | None) -> _Loaded:
        return cls(
            Path(certificate).read_bytes(),
            Path(key).read_bytes(),
            None if clients is None else Path(clients).read_bytes(),
            server_context(certificate, key, clients),
        )


def _delegating(protocol: int, current: Callable[[], ssl.SSLContext]) -> ssl.SSLContext:
    """Return a context that hands each new connection of an event loop to the context `current()`.

    Changed files get a new context. If they were loaded into the old one, it would still trust
    authorities that were removed, and still resume old sessions.
    """

    class Delegating(ssl.SSLContext):
        def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
            return current().wrap_bio(*arguments, **options)

    return Delegating(protocol)


class _Files[T]:
    """The result of `load(*paths)`, loaded again when a file changes. Raises `OSError`."""

    def __init__(self, load: Callable[..., T], *paths: str | None) -> None:
        self._load = load
        # Symbolic links are not resolved, because a renewal may point them to new files.
        self._paths = [str(Path(path).absolute()) if path else None for path in paths]
        self._lock = threading.Lock()  # gRPC has threads of its own
        self._last_versions = self._versions()
        self._loaded = load(*self._paths)

    def current(self) -> T:
        """Return the last valid result. The files may be replaced one after the other."""
        with self._lock:
            versions = self._versions()
            if versions != self._last_versions:
                self._last_versions = versions
                self._reload()
            return self._loaded

    def _reload(self) -> None:
        names = ", ".join(filter(None, self._paths))
        try:
            loaded = self._load(*self._paths)
        except OSError as error:
            if error.errno in (errno.EMFILE, errno.ENFILE):
                self._last_versions = []  # The next handshake retries.
                text = "keeping the old TLS files until the changed ones can be opened: %s: %s"
            else:
                text = "keeping the old TLS files, as the changed ones are not valid: %s: %s"
            _log.warning(text, names, error)
            return
        # If the files changed again while they were read, the next handshake loads them.
        if self._versions() == self._last_versions:
            self._loaded = loaded
            notice(f"loaded the changed TLS files: {names}")

    def _versions(self) -> list[object]:
        return [_version_of(Path(path)) for path in self._paths if path]


def _version_of(path: Path) -> object:
    try:
        status = path.stat()
    except OSError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
