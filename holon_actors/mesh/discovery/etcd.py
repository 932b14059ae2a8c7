"""Nodes in etcd: a key for each, which goes with the node's lease.

etcd is asked over its JSON gateway (version 3.4 or later).
"""

from __future__ import annotations

import asyncio
import json
from base64 import b64decode, b64encode
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager
from ssl import SSLContext
from typing import TYPE_CHECKING, Any

from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.mesh.discovery.base import Change, NodeAddress
from holon_actors.mesh.discovery.following import Announcement, NodeSets, SourceFailed, follow
from holon_actors.mesh.discovery.node_facts import facts_of, node_of

if TYPE_CHECKING:
    from holon_actors.mesh.discovery.http_client import HttpSession

__all__ = ["EtcdDiscovery"]

TTL_S = 10
KEPT_PER_TTL = 3
# A watch without news ends after this time, and all is read again: the connection may have been
# dead.
SILENCE_S = 60.0


class EtcdDiscovery:
    """Finds the nodes in etcd: `EtcdDiscovery("http://127.0.0.1:2379")`.

    - `url`: an etcd endpoint, optionally with `user:password@` before the host.
    - `prefix`: separates the nodes of different systems. Each node is a key under it.
    - `ttl`: after how many seconds etcd removes a dead node.
    - `ssl`: for HTTPS, if etcd has a private certificate or requires a client certificate.

    Raises `ConfigError` if an argument is malformed, and `MissingExtra` without aiohttp.
    """

    def __init__(
        self,
        url: str,
        *,
        prefix: str = "/holon/mesh/",
        ttl: int = TTL_S,
        ssl: SSLContext | None = None,
    ) -> None:
        try:
            from holon_actors.mesh.discovery import http_client  # noqa: PLC0415  # an extra
        except ImportError as error:
            raise MissingExtra("http", "EtcdDiscovery") from error
        if not prefix:
            raise ConfigError('EtcdDiscovery(prefix=""): must not be empty')
        if ttl < 1:
            raise ConfigError(f"EtcdDiscovery(ttl={ttl}): must be at least 1 second")
        self._client = http_client.HttpClient(url, "EtcdDiscovery", ssl)
        self._errors = http_client.HTTP_ERRORS
        self._check_status = http_client.check_status
        self._prefix = prefix.encode()
        self._ttl_s = ttl
        self._announcements: dict[str, Announcement] = {}  # by address

    # --- watching ---

    def watch(self) -> AsyncIterator[Change]:
        """See `Discovery`."""
        return follow(self._read, self._errors, "etcd")

    async def _read(self) -> NodeSets:
        # The first key behind all that begin with the prefix; no byte of UTF-8 is 255.
        end = self._prefix[:-1] + bytes([self._prefix[-1] + 1])
        keys = {"key": _text(self._prefix), "range_end": _text(end)}
        async with self._session() as session:
            listed = await _call(session, "kv/range", keys)
            nodes = {entry["key"]: _node(entry) for entry in listed.get("kvs", ())}
            yield [node for node in nodes.values() if node]
            start = int(listed["header"]["revision"]) + 1
            async with aclosing(self._events(session, {**keys, "start_revision": start})) as events:
                async for event in events:
                    entry = event["kv"]
                    if event.get("type") == "DELETE":
                        nodes.pop(entry["key"], None)
                    else:
                        nodes[entry["key"]] = _node(entry)
                    yield [node for node in nodes.values() if node]

    async def _events(
        self, session: HttpSession, request: dict[str, Any]
    ) -> AsyncGenerator[dict[str, Any], None]:
        """Yield events until all has to be read again: after silence, and if etcd has discarded
        what came before.
        """
        body = {"create_request": request}
        async with session.request("POST", "/v3/watch", SILENCE_S, json=body) as response:
            self._check_status(response)
            rest = b""
            try:
                async for part in response.content.iter_any():
                    *lines, rest = (rest + part).split(b"\n")
                    for line in lines:
                        result = _result(json.loads(line))
                        if int(result.get("compact_revision", 0)):
                            return
                        if result.get("canceled"):
                            raise SourceFailed("the watch was rejected")
                        for event in result.get("events", ()):
                            yield event
            except TimeoutError:
                return
        raise SourceFailed("the watch was closed")

    # --- announcing ---

    async def announce(self, node: NodeAddress, service: str, instance: str) -> None:
        """See `Discovery`."""
        await self.withdraw(node)
        key = self._prefix + f"{service}/{instance}".encode()
        value = json.dumps({"url": node.url, **facts_of(node, service, instance)}).encode()
        entry = {"key": _text(key), "value": _text(value)}
        leases: list[str] = []  # the last one holds the entry

        def register() -> AsyncGenerator[None, None]:
            return self._register(entry, leases)

        async def revoke() -> None:
            if leases:
                async with self._session() as session:
                    await _call(session, "lease/revoke", {"ID": leases[-1]})

        announcement = Announcement(register, revoke, self._errors, "etcd")
        self._announcements[node.url] = announcement
        await announcement.start()

    async def _register(
        self, entry: dict[str, str], leases: list[str]
    ) -> AsyncGenerator[None, None]:
        async with self._session() as session:
            granted = await _call(session, "lease/grant", {"TTL": self._ttl_s})
            leases[:] = [granted["ID"]]
            await _call(session, "kv/put", {**entry, "lease": granted["ID"]})
            while True:
                yield
                await asyncio.sleep(self._ttl_s / KEPT_PER_TTL)
                kept = await _call(session, "lease/keepalive", {"ID": granted["ID"]})
                if not kept.get("TTL"):
                    return  # it has ended: register anew

    async def withdraw(self, node: NodeAddress) -> None:
        """See `Discovery`."""
        announcement = self._announcements.pop(node.url, None)
        if announcement is not None:
            await announcement.end()

    @asynccontextmanager
    async def _session(self) -> AsyncGenerator[HttpSession, None]:
        client = self._client
        async with client.session() as session:
            if client.user:
                who = {"name": client.user, "password": client.password}
                answer = await _call(session, "auth/authenticate", who)
                session.headers = {"Authorization": answer["token"]}
            yield session


async def _call(session: HttpSession, method: str, request: dict[str, Any]) -> dict[str, Any]:
    answer, _ = await session.json("POST", f"/v3/{method}", json=request)
    return _result(answer)


def _result(answer: Any) -> dict[str, Any]:
    """Return the result in an answer. Answers of streams have it in a frame."""
    if not isinstance(answer, dict) or "error" in answer:
        raise SourceFailed("the request was rejected")
    result = answer.get("result", answer)
    if not isinstance(result, dict):
        raise SourceFailed("the response is malformed")
    return result


def _text(data: bytes) -> str:
    return b64encode(data).decode()


def _node(entry: dict[str, str]) -> NodeAddress | None:
    """Return the node in an entry, or None if the value is something else."""
    try:
        value = json.loads(b64decode(entry.get("value", "")))
    except ValueError:
        return None
    return node_of(value.get("url"), value) if isinstance(value, dict) else None
