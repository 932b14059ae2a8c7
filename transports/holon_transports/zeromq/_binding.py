"""Binds a socket to an endpoint, and waits until a closed socket has released its port."""

import errno
import socket
import time

import zmq

from holon_transports.endpoints import Endpoint, IpcEndpoint, TcpEndpoint
from holon_transports.errors import EndpointInUse, EndpointRefused, InvalidEndpoint
from holon_transports.socket_paths import absolute_endpoint
from holon_transports.zeromq._socket_files import check_free, private_umask

_RELEASE_S = 1.0  # the longest wait for the port of a closed socket; usually it takes 0.1 ms


def wait_until_free(endpoint: TcpEndpoint) -> None:
    """Block until a port can be bound again. libzmq releases it in a thread of its own, some time
    after the socket was closed.
    """
    deadline = time.monotonic() + _RELEASE_S
    family = socket.AF_INET6 if ":" in endpoint.host else socket.AF_INET
    while time.monotonic() < deadline:
        try:
            with socket.socket(family) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind((endpoint.host, endpoint.port))
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                time.sleep(0.0002)
                continue
        return


def bind(socket: zmq.Socket[bytes], endpoint: Endpoint) -> str:
    """Bind a socket. Returns the endpoint with the port that was chosen.

    Raises `EndpointInUse`, `EndpointRefused` or `InvalidEndpoint`.
    """
    try:
        if isinstance(endpoint, IpcEndpoint):
            endpoint = absolute_endpoint(endpoint)
            check_free(endpoint)
            with private_umask():
                socket.bind(str(endpoint))
        else:
            assert isinstance(endpoint, TcpEndpoint)
            _bind_tcp(socket, endpoint)
    except zmq.ZMQError as error:
        raise _error(endpoint, error) from error
    if isinstance(endpoint, TcpEndpoint):
        endpoint = TcpEndpoint(endpoint.host, bound_address(socket).port)
    return str(endpoint)


def _bind_tcp(socket: zmq.Socket[bytes], endpoint: TcpEndpoint) -> None:
    socket.ipv6 = ":" in endpoint.host
    try:
        socket.bind(str(endpoint))
    except zmq.ZMQError as error:
        if socket.ipv6 or error.errno != errno.ENODEV:
            raise
        socket.ipv6 = True  # The host's name may have only an IPv6 address.
        socket.bind(str(endpoint))


def bound_address(socket: zmq.Socket[bytes]) -> TcpEndpoint:
    """Return the numeric address and the port at which a TCP socket listens."""
    bound = socket.last_endpoint
    assert isinstance(bound, bytes)
    host, _, port = bound.rstrip(b"\0").decode().removeprefix("tcp://").rpartition(":")
    return TcpEndpoint(host.strip("[]"), int(port))


def _error(endpoint: Endpoint, error: zmq.ZMQError) -> Exception:
    text = str(endpoint)
    match error.errno:
        case errno.EADDRINUSE:
            return EndpointInUse(text)
        case errno.EADDRNOTAVAIL | errno.ENODEV:
            return InvalidEndpoint(text, "this machine has no such address or interface")
        case errno.EACCES | errno.EPERM:
            return EndpointRefused(text, "this user may not listen there")
    return InvalidEndpoint(text, f"cannot listen there: {error.strerror}")
