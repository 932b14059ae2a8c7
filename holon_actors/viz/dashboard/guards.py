"""Decides who may read the pages, and who may change the system.

The dashboard listens on loopback only. It serves two users: the one that runs it, and root. The
local socket of an actor system has the same rule. Linux reports which user owns a connection, in
the *tables* `/proc/net/tcp` and `/proc/net/tcp6`. Other systems do not, and there a request needs a
token: see `admission`.

A foreign web page can still send requests to the dashboard from the user's browser. That page
cannot read the responses, unless it has made its own host name point to loopback (DNS rebinding).
To prevent that, a request must name loopback in its `Host` header. Changes need a token, which no
foreign page has.
"""

import sys
from collections.abc import Callable, Collection, Iterable
from ipaddress import ip_address

from holon_actors.serving.bearer_tokens import BearerTokens

HEADERS = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
        "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
        "require-trusted-types-for 'script'; trusted-types 'none'"
    ),
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}

# `--reload` gives all its servers one access token in this variable, so that a page stays open.
ACCESS_VARIABLE = "HOLON_DASHBOARD_ACCESS"

_READS_MAX = 5  # how often the tables are read in search of a connection
_USER_COLUMN = 6  # the user id's column in a table, counted from that of the local address
_LOOPBACK = frozenset({"localhost", "127.0.0.1", "[::1]"})
# A socket of IPv6 can connect to an address of IPv4. Its line has "::ffff:" in front of both ends.
_MAPPED = "0" * 16 + ("FFFF0000" if sys.byteorder == "little" else "0000FFFF")


def names_loopback(host: str) -> bool:
    """Return whether a `Host` header names loopback, at whatever port: it may be forwarded."""
    name, colon, port = host.rpartition(":")
    if not colon or host.endswith("]"):
        name = host
        port = ""
    is_port_valid = not port or port.isdigit()
    return name.lower() in _LOOPBACK and is_port_valid


def is_of(
    users: Collection[int],
    client: tuple[str, int],
    server: tuple[str, int],
    tables: Callable[[], Iterable[str]],
) -> bool:
    """Return whether a connection is of one of `users`.

    Linux writes a table in parts and may leave out a line meanwhile, so `tables` is asked again.
    """
    for _ in range(_READS_MAX):
        for table in tables():
            owner = owner_of(client, server, table)
            if owner is not None:
                return owner in users
    return False


def is_listed(server: tuple[str, int], tables: Callable[[], Iterable[str]]) -> bool:
    """Return whether the tables have a listening server. Some sandboxes leave them empty."""
    address = f" {_hexadecimal(server)} "
    return any(address in table for _ in range(_READS_MAX) for table in tables())


def owner_of(client: tuple[str, int], server: tuple[str, int], table: str) -> int | None:
    """Return the user id of a client, or None if the table does not have its end of the connection.
    `table` is the text of `/proc/net/tcp` or `/proc/net/tcp6`.
    """
    # A busy server has many connections, so the lines are not taken apart.
    for prefix in ("", _MAPPED):
        begin = table.find(f" {prefix}{_hexadecimal(client)} {prefix}{_hexadecimal(server)} ")
        if begin >= 0:
            return int(table[begin:].split(None, _USER_COLUMN + 1)[_USER_COLUMN])
    return None


def _hexadecimal(address: tuple[str, int]) -> str:
    """Return an IPv4 address and a port as the tables write them, such as "0100007F:0D48"."""
    host, port = address
    return f"{int.from_bytes(ip_address(host).packed, sys.byteorder):08X}:{port:04X}"


def may_control(tokens: BearerTokens, authorization: str) -> bool:
    """Return whether a request may change the system. Without any token, none may."""
    return bool(tokens) and tokens.accept(authorization)
