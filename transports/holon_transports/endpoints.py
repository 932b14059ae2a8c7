"""Endpoints, the addresses at which nodes listen. Nothing is resolved or opened here.

    tcp://HOST:PORT      HOST is a name, an IPv4 address, or an IPv6 address in brackets; `*`
                         listens on all interfaces, and PORT 0 lets the system choose a port
    ipc://PATH           a socket file
    inproc://NAME        a name within this process

Each may end in `?peer=NAME`, the name of the system that is expected there: see `security.py`.
"""

import ipaddress
import re
from dataclasses import dataclass
from typing import TypeAlias
from urllib.parse import unquote

from holon_transports.errors import EndpointRefused, InvalidEndpoint

__all__ = [
    "Endpoint",
    "InprocEndpoint",
    "IpcEndpoint",
    "TcpEndpoint",
    "check_protected",
    "parse_endpoint",
]

EVERYWHERE = "*"

# Valid names of systems. The name is also the name of the system's key file, and part of addresses.
SYSTEM_NAME = re.compile(r"[A-Za-z0-9_.$@+:=-]{1,255}")

# The longest path of a socket in Linux, without the closing zero byte.
_IPC_PATH_BYTES_MAX = 107
_PORT_MAX = 65535
_HOST_NAME = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?(\.[A-Za-z0-9_-]+)*\.?")
_HOST_BYTES_MAX = 253


@dataclass(frozen=True)
class TcpEndpoint:
    """A TCP port. `host` is in lower case, without brackets; `*` stands for all interfaces."""

    host: str
    port: int
    peer: str | None = None

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"tcp://{host}:{self.port}"

    @property
    def is_local(self) -> bool:
        """Return whether only this machine can be at the other end. False for host names other than
        `localhost`.
        """
        if self.host == "localhost":
            return True
        try:
            return ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return False


@dataclass(frozen=True)
class IpcEndpoint:
    """A socket file."""

    path: str
    peer: str | None = None

    def __str__(self) -> str:
        return f"ipc://{self.path}"

    @property
    def is_local(self) -> bool:
        """Always true."""
        return True


@dataclass(frozen=True)
class InprocEndpoint:
    """A name within this process."""

    name: str
    peer: str | None = None

    def __str__(self) -> str:
        return f"inproc://{self.name}"

    @property
    def is_local(self) -> bool:
        """Always true."""
        return True


Endpoint: TypeAlias = TcpEndpoint | IpcEndpoint | InprocEndpoint


def check_protected(text: str, endpoint: Endpoint, *, protected: bool) -> None:
    """Reject an endpoint beyond this machine, unless the user has `protected` the network, or
    declared that it needs no keys. Raises `EndpointRefused`.
    """
    if not (endpoint.is_local or protected):
        raise EndpointRefused(
            text,
            "an endpoint beyond this machine needs keys (`holon keygen`, then "
            "security=Curve(...)), or insecure=True",
            kind="unprotected",
        )


def parse_endpoint(text: str) -> Endpoint:
    """Parse an endpoint. Raises `InvalidEndpoint`."""
    scheme, separator, rest = text.partition("://")
    if not separator:
        raise InvalidEndpoint(text, "expected SCHEME://..., such as tcp://127.0.0.1:7400")
    if any(char.isspace() or not char.isprintable() for char in text):
        raise InvalidEndpoint(text, "it contains spaces or unprintable characters")

    location, _, query = rest.partition("?")
    peer = _peer(text, query)
    match scheme:
        case "tcp":
            return _tcp(text, location, peer)
        case "ipc":
            return _ipc(text, location, peer)
        case "inproc" if location:
            return InprocEndpoint(location, peer)
        case "inproc":
            raise InvalidEndpoint(text, "a name is missing after inproc://")
    raise InvalidEndpoint(text, f"unknown scheme {scheme!r}: use tcp, ipc or inproc")


def _peer(text: str, query: str) -> str | None:
    if not query:
        return None
    key, separator, value = query.partition("=")
    if not separator or key != "peer":
        raise InvalidEndpoint(text, "after the question mark only peer=NAME is allowed")
    name = unquote(value)
    if not SYSTEM_NAME.fullmatch(name):
        raise InvalidEndpoint(text, f"{name!r} is not a valid system name")
    return name


def _tcp(text: str, location: str, peer: str | None) -> TcpEndpoint:
    host, separator, port = location.rpartition(":")
    if not separator:
        raise InvalidEndpoint(text, "a port is missing: tcp://HOST:PORT")
    if not (port.isascii() and port.isdigit() and int(port) <= _PORT_MAX):
        raise InvalidEndpoint(text, f"{port!r} is not a valid port: use 0 to {_PORT_MAX}")
    return TcpEndpoint(_host(text, host), int(port), peer)


def _host(text: str, host: str) -> str:
    if host == EVERYWHERE:
        return host
    if host.startswith("[") and host.endswith("]"):
        try:
            return ipaddress.IPv6Address(host[1:-1]).compressed
        except ValueError as error:
            raise InvalidEndpoint(text, f"{host} is not a valid IPv6 address") from error
    if ":" in host:
        raise InvalidEndpoint(text, "an IPv6 address needs brackets: tcp://[::1]:7400")
    if re.fullmatch(r"[0-9.]+", host):
        try:
            return str(ipaddress.IPv4Address(host))
        except ValueError as error:
            raise InvalidEndpoint(text, f"{host!r} is not a valid IPv4 address") from error
    if len(host) > _HOST_BYTES_MAX or not _HOST_NAME.fullmatch(host):
        raise InvalidEndpoint(text, f"{host!r} is not a valid host")
    return host.lower()


def _ipc(text: str, path: str, peer: str | None) -> IpcEndpoint:
    if not path or path == EVERYWHERE:
        raise InvalidEndpoint(text, "a path is missing after ipc://")
    if path.startswith("@"):
        raise InvalidEndpoint(text, "an abstract socket has no permissions: use a file")
    if len(path.encode()) > _IPC_PATH_BYTES_MAX:
        raise InvalidEndpoint(text, f"the path is longer than {_IPC_PATH_BYTES_MAX} bytes")
    return IpcEndpoint(path, peer)
