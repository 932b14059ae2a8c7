"""Endpoints in the form of addresses, without slashes: `127.0.0.1:7400`, `ipc:%2Ftmp%2Fa.sock`.

TCP is the default, and its scheme is left out. Other schemes are written out, and characters that
an address may not contain are percent-encoded. `client:NONCE` stands for a node that does not
listen: such a node can be reached only over the session that the node itself has opened.
"""

import socket
from urllib.parse import parse_qs, quote, unquote

from holon_transports.endpoints import IpcEndpoint, parse_endpoint
from holon_transports.errors import InvalidEndpoint
from holon_transports.socket_paths import absolute_endpoint

from holon_actors.actors.errors import InvalidAddress

CLIENT = "client"
_SCHEMES = ("ipc", "inproc", "sim", "tcp", CLIENT)
# The hosts that mean all interfaces. This module only recognises them, and binds nothing.
_EVERYWHERE = ("*", "0.0.0.0", "[::]")  # noqa: S104
# The characters that need no percent-encoding in an address.
_SAFE = ":[]-_.~*+=,"


def endpoint_text(url: str) -> str:
    """Return the form that addresses carry for an endpoint such as `tcp://127.0.0.1:7400`. Raises
    `InvalidAddress`.
    """
    scheme, separator, rest = url.partition("://")
    rest = rest.partition("?")[0]
    if not (scheme and separator and rest):
        raise InvalidAddress(url, "expected an endpoint with a scheme, like tcp://127.0.0.1:7400")
    quoted = quote(rest, safe=_SAFE)
    if scheme == "tcp" and rest.partition(":")[0] not in _SCHEMES:
        return quoted
    return f"{scheme}:{quoted}"


def checked_endpoint(url: str) -> str:
    """Return `endpoint_text` of an endpoint after checking all of it, down to the port. Raises
    `InvalidAddress`.
    """
    # Only the simulation knows the scheme `sim`, so the transports cannot check such an endpoint.
    if not url.startswith("sim://"):
        try:
            parse_endpoint(url)
        except InvalidEndpoint as error:
            raise InvalidAddress(url, error.reason) from None
    return endpoint_text(url)


def absolute_url(url: str) -> str:
    """Return an endpoint in the form that means the same to processes in other directories: the
    path of a socket file is made absolute. Other endpoints, and invalid ones, are returned as they
    are.
    """
    # `str` is called because a user may have passed a value of another type.
    if not str(url).startswith("ipc://"):
        return url
    try:
        endpoint = parse_endpoint(url)
        assert isinstance(endpoint, IpcEndpoint)
        _, question_mark, query = url.partition("?")
        return f"{absolute_endpoint(endpoint)}{question_mark}{query}"
    except InvalidEndpoint:
        return url  # `checked_endpoint` reports the error later.


def findable_endpoint(url: str) -> str:
    """Return `checked_endpoint` of an endpoint at which other nodes are to find a node, so port 0
    is rejected. Raises `InvalidAddress`.
    """
    endpoint = checked_endpoint(url)
    if endpoint.endswith(":0") and scheme_of(endpoint) == "tcp":
        raise InvalidAddress(url, "other nodes cannot connect to port 0; give the real port")
    return endpoint


def named_peer(url: str) -> str:
    """Return the name of the system in an endpoint such as `tcp://10.0.0.5:7400?peer=orders`, or
    "".
    """
    _, _, query = url.partition("?")
    peers = parse_qs(query).get("peer")
    return peers[0] if peers else ""


def endpoint_url(text: str) -> str:
    """Return the URL of an endpoint in an address: the reverse of `endpoint_text`."""
    scheme = scheme_of(text)
    rest = text.removeprefix(f"{scheme}:")
    return f"{scheme}://{unquote(rest)}"


def scheme_of(text: str) -> str:
    """Return the scheme of an endpoint in an address."""
    scheme = text.partition(":")[0]
    return scheme if scheme in _SCHEMES else "tcp"


def reachable(text: str) -> str:
    """Return the endpoint by which other nodes reach a bound endpoint. An address for all
    interfaces is replaced by the host name.
    """
    host, _, port = text.rpartition(":")
    return f"{socket.gethostname()}:{port}" if host in _EVERYWHERE else text
