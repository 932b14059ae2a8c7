"""Requests to the JSON gateway of an etcd cluster, through whichever member responds.

A *member* is one server of the cluster. A session sends its requests to the member that responded
last, and moves on to the next one after a failure. It logs in when a member needs a token.
"""

import asyncio
import json
import re
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from ssl import SSLContext
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.mesh.discovery.following import SourceFailed
from holon_actors.mesh.discovery.http_client import (
    HTTP_ERRORS,
    TIMEOUT_S,
    HttpClient,
    HttpSession,
    check_status,
)

# A member that is cut off from the majority then rejects requests, and ends its watches.
_NEEDS_LEADER = {"Grpc-Metadata-Hasleader": "true"}
PROBE_S = 5.0  # after this long without an event, the member of a watch has to respond


class EtcdClient:
    """The members of one cluster. A login in one URL is used for all. Raises `ConfigError`."""

    def __init__(self, url: str | Sequence[str], ssl: SSLContext | None, ttl_s: float) -> None:
        urls = re.split(r"\s*,\s*(?=https?://)", url) if isinstance(url, str) else list(url)
        self.members = [HttpClient(member_url, "EtcdDiscovery", ssl) for member_url in urls]
        logins = {(member.user, member.password) for member in self.members if member.user}
        if not urls:
            raise ConfigError("EtcdDiscovery(url): expected at least one URL")
        if len(logins) > 1:
            raise ConfigError("EtcdDiscovery(url): the URLs have different logins")
        if len({member.scheme for member in self.members}) > 1:
            raise ConfigError("EtcdDiscovery(url): use either http or https for all members")
        self.login = next(iter(logins), None)
        self.preferred = 0  # the member that responded last
        # A member that hangs must leave time to renew a lease through the next one.
        self.timeout_s = TIMEOUT_S if len(urls) == 1 else min(TIMEOUT_S, max(0.5, ttl_s / 5))

    @asynccontextmanager
    async def session(self) -> AsyncIterator[EtcdSession]:
        """Return connections for an `async with` block."""
        async with AsyncExitStack() as stack:
            sessions = [
                await stack.enter_async_context(member.session(dict(_NEEDS_LEADER)))
                for member in self.members
            ]
            yield EtcdSession(self, sessions)


class EtcdSession:
    """Connections to the members. All methods raise one of `HTTP_ERRORS`."""

    def __init__(self, client: EtcdClient, members: list[HttpSession]) -> None:
        self._client = client
        self._members = members
        self._current = client.preferred

    async def call(self, method: str, request: dict[str, Any]) -> dict[str, Any]:
        """Make a request that is safe to repeat. If a member fails, try the others."""
        untried = len(self._members)
        while True:
            try:
                return await self.call_current(method, request)
            except HTTP_ERRORS:
                untried -= 1
                if not untried:
                    raise

    async def call_current(self, method: str, request: dict[str, Any]) -> dict[str, Any]:
        """Make a request to the member in use. If that fails, the next member is in use."""
        try:
            result = await self._call(self._members[self._current], method, request)
        except HTTP_ERRORS:
            self._current = self._client.preferred = (self._current + 1) % len(self._members)
            raise
        self._client.preferred = self._current
        return result

    async def _call(self, member: HttpSession, method: str, request: Any) -> dict[str, Any]:
        if self._client.login is None:
            return await self._post(member, method, request)
        if "Authorization" in member.headers:
            try:
                return await self._post(member, method, request)
            except TimeoutError:
                raise
            except HTTP_ERRORS:  # the token may have expired: some versions then send no response
                del member.headers["Authorization"]
        name, password = self._client.login
        try:
            # Checking a password takes etcd much longer than other requests.
            login = {"name": name, "password": password}
            data, _ = await member.json("POST", "/v3/auth/authenticate", json=login)
        except SourceFailed as error:
            raise SourceFailed(f"the login failed: {error}") from None
        member.headers["Authorization"] = _result(data)["token"]
        return await self._post(member, method, request)

    async def _post(self, member: HttpSession, method: str, request: Any) -> dict[str, Any]:
        data, _ = await member.json("POST", f"/v3/{method}", self._client.timeout_s, json=request)
        return _result(data)

    async def watch(
        self, request: dict[str, Any], silence_s: float
    ) -> AsyncGenerator[dict[str, Any]]:
        """Yield the results of a watch at the member in use, until a silence of `silence_s`."""
        member = self._members[self._current]
        body = {"create_request": request}
        async with asyncio.timeout(TIMEOUT_S):
            response = await member.request("POST", "/v3/watch", silence_s, json=body)
        async with response:
            check_status(response)
            rest = b""
            while True:
                part = await self._read(response.content, request["key"])
                if part is None:
                    return
                *lines, rest = (rest + part).split(b"\n")
                for line in lines:
                    yield _result(json.loads(line))

    async def _read(self, stream: Any, key: str) -> bytes | None:
        """Return more of a watch, or None after its silence. A member that hangs is silent too, so
        it is probed if there is another one.
        """
        probe_s = PROBE_S if len(self._members) > 1 else None
        while True:
            try:
                async with asyncio.timeout(probe_s) as probe:
                    part: bytes = await stream.readany()
            except TimeoutError:
                if not probe.expired():
                    return None
                await self.call_current("kv/range", {"key": key, "count_only": True})
                continue
            if not part:
                raise SourceFailed("the watch was closed")
            return part


def _result(data: Any) -> dict[str, Any]:
    """Return the result in a response. The responses of streams have it in a frame."""
    if not isinstance(data, dict) or "error" in data:
        raise SourceFailed("the request was rejected")
    result = data.get("result", data)
    if not isinstance(result, dict):
        raise SourceFailed("the response is malformed")
    return result
