"""Admits requests to a dashboard: by the user of their connection, or else by a token.

Only Linux reports which user owns a connection (see `guards`). Elsewhere any user of the machine
could read the pages, so the dashboard makes up an *access token*, and logs a link that has it.
That link stores the token in a cookie. It allows reading only: changes need a *control token*.
"""

import asyncio
import os
import secrets
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from weakref import WeakSet

from aiohttp import web

from holon_actors.serving.bearer_tokens import BearerTokens
from holon_actors.util.posix import IS_POSIX
from holon_actors.viz.dashboard.guards import ACCESS_VARIABLE, is_listed, is_of, names_loopback

_CONNECTIONS = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))
_UNKNOWN_USER = (
    "this system does not tell which user you are, so the dashboard needs a token: open the link"
    " that it has logged at its start, or add ?token=TOKEN to its address"
)


class Admission:
    """Rejects a request that names another host, or may come from another user."""

    def __init__(self, files: Collection[str], control_tokens: BearerTokens) -> None:
        self.access_token = os.environ.get(ACCESS_VARIABLE) or secrets.token_urlsafe()
        self.knows_users = False
        self._files = files  # The page's own files hold no data, so any user may read them.
        self._accepted_tokens = BearerTokens([self.access_token]), control_tokens
        self._cookie = "holon-dashboard"
        # The connections whose user has been checked.
        self._ours: WeakSet[asyncio.BaseTransport] = WeakSet()

    def note_address(self, host: str, port: int) -> None:
        """Find out whether the system reports the connections to the dashboard's address."""
        # A browser sends its cookies to all ports of a host, and each may have a dashboard.
        self._cookie = f"holon-dashboard-{port}"
        self.knows_users = is_listed((host, port), _connections)

    async def intercept(self, request: web.Request) -> web.Response | None:
        """Return None if a request is admitted, and otherwise the response to it."""
        if not names_loopback(request.headers.get("Host", "")):
            return _forbidden("open the dashboard as http://127.0.0.1")
        if not self.knows_users:
            return self._ask_for_token(request)
        if request.path not in self._files and not await self._is_ours(request.transport):
            return _forbidden("the dashboard responds only to the user who runs it")
        return None

    def _ask_for_token(self, request: web.Request) -> web.Response | None:
        if request.path == "/" and self._accepts(f"Bearer {request.query.get('token', '')}"):
            # The redirect takes the token out of the address bar.
            response = web.Response(status=303, headers={"Location": "./"})
            response.set_cookie(self._cookie, self.access_token, httponly=True, samesite="Lax")
            return response
        cookie = request.cookies.get(self._cookie, "")
        authorization = request.headers.get("Authorization", "")
        if self._accepts(f"Bearer {cookie}") or self._accepts(authorization):
            return None
        return _forbidden(_UNKNOWN_USER)

    def _accepts(self, authorization: str) -> bool:
        return any(tokens.accept(authorization) for tokens in self._accepted_tokens if tokens)

    async def _is_ours(self, transport: asyncio.Transport | None) -> bool:
        """Return whether the client of a connection is this process's user or root."""
        if transport is None:  # The client has gone.
            return False
        if transport not in self._ours:
            client, server = (transport.get_extra_info(name) for name in ("peername", "sockname"))
            users = 0, os.getuid()
            # Linux takes some milliseconds to write a table of connections, hence the thread.
            if not await asyncio.to_thread(is_of, users, client[:2], server[:2], _connections):
                return False
            self._ours.add(transport)
        return True


def _forbidden(reason: str) -> web.Response:
    return web.Response(status=403, text=reason)


def _connections() -> Iterator[str]:
    # On Windows these are ordinary paths, at which any user could put a file.
    if not IS_POSIX:
        return
    for table in _CONNECTIONS:
        with suppress(OSError):  # The system is not Linux, or has no IPv6.
            yield table.read_text()
