"""Discovery through etcd, over its JSON gateway (version 3.4 or later).

Each node writes a key under a common prefix, and attaches it to a lease that the node keeps
renewing. If the node dies, the lease ends and etcd deletes the key. A watcher lists the keys once,
and then watches for changes from that revision on.
"""

from __future__ import annotations

import asyncio
import json
import logging
from base64 import b64decode, b64encode
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from functools import partial
from ssl import SSLContext
from typing import TYPE_CHECKING, Any

from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.mesh.discovery.base import Change, NodeAddress
from holon_actors.mesh.discovery.following import Announcer, NodeSets, SourceFailed, follow
from holon_actors.mesh.discovery.node_facts import facts_of, node_of

if TYPE_CHECKING:
    from holon_actors.mesh.discovery.etcd_client import EtcdSession


TTL_S = 10
RENEWALS_PER_TTL = 3
# A watch without news ends after this time, and all is read again: the connection may have been
# dead.
SILENCE_S = 60.0

_logger = logging.getLogger("holon_actors")


class EtcdDiscovery(Announcer):
    """Finds the nodes in etcd: `EtcdDiscovery("http://127.0.0.1:2379")`.

    - `url`: the URL of a member, optionally with `user:password@` before the host. Name several
      members, in a list or with commas between them, so that one of them may fail.
    - `prefix`: separates the nodes of different systems. Each node is a key under it.
    - `ttl`: after how many seconds etcd removes a dead node.
    - `ssl`: for HTTPS, if etcd has a private certificate or requires a client certificate.

    Raises `ConfigError` if an argument is malformed, and `MissingExtra` without aiohttp.

    An etcd user needs read and write permission for the key prefix. If etcd requires both a user
    and a client certificate, log in with a password, and use a certificate without a common name
    (CN). Holon uses etcd's HTTP API, which rejects a certificate with a CN in that case.

    For a command, put a URL with `user:password@` into `HOLON_DISCOVERY` or `HOLON_DISCOVERY_FILE`.
    Give it a private authority with `--discovery-ca`, and a client certificate with
    `--discovery-cert` and `--discovery-key`. In Python, pass
    `ssl=ssl.create_default_context(cafile=...)`, and call `load_cert_chain` on that context.

    Certificates need `https://` URLs. You can renew them while a command runs. Holon reads a login
    or a token at startup, and never logs a URL or a token.
    """

    def __init__(
        self,
        url: str | Sequence[str],
        *,
        prefix: str = "/holon/mesh/",
        ttl: int = TTL_S,
        ssl: SSLContext | None = None,
    ) -> None:
        try:
            from holon_actors.mesh.discovery import etcd_client, http_client  # noqa: PLC0415  # an extra
        except ImportError as error:
            raise MissingExtra("http", "EtcdDiscovery") from error
        if not prefix:
            raise ConfigError('EtcdDiscovery(prefix=""): must not be empty')
        if ttl < 1:
            raise ConfigError(f"EtcdDiscovery(ttl={ttl}): must be at least 1 second")
        super().__init__(http_client.HTTP_ERRORS, "etcd")
        self._client = etcd_client.EtcdClient(url, ssl, ttl)
        self._prefix = prefix.encode()
        self._ttl_s = ttl

    # --- watching ---

    def watch(self) -> AsyncIterator[Change]:
        """See `Discovery`."""
        return follow(self._read, self._errors, self._source)

    async def _read(self) -> NodeSets:
        # `end` is the first key after all that start with the prefix. The addition cannot overflow,
        # as no byte of UTF-8 is 255.
        end = self._prefix[:-1] + bytes([self._prefix[-1] + 1])
        keys = {"key": _base64(self._prefix), "range_end": _base64(end)}
        async with self._client.session() as session:
            listed = await session.call("kv/range", keys)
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
        self, session: EtcdSession, request: dict[str, Any]
    ) -> AsyncGenerator[dict[str, Any]]:
        """Yield the events of a watch. Ends when the keys have to be listed again: after a long
        silence, or if etcd has compacted the revisions that the watch needs.
        """
        async with aclosing(session.watch(request, SILENCE_S)) as results:
            async for result in results:
                if int(result.get("compact_revision", 0)):
                    return
                if result.get("canceled"):
                    raise SourceFailed("the watch was rejected")
                for event in result.get("events", ()):
                    yield event

    # --- announcing ---

    async def announce(self, node: NodeAddress, service: str, instance: str) -> None:
        """See `Discovery`."""
        await self.withdraw(node)
        key = self._prefix + f"{service}/{instance}".encode()
        value = json.dumps({"url": node.url, **facts_of(node, service, instance)}).encode()
        entry = {"key": _base64(key), "value": _base64(value)}
        leases: list[str] = []  # `_register` puts the id of the current lease here.

        async def revoke() -> None:
            if leases:
                async with self._client.session() as session:
                    await session.call("lease/revoke", {"ID": leases[-1]})

        await self._start(node, partial(self._register, entry, leases), revoke)

    async def _register(self, entry: dict[str, str], leases: list[str]) -> AsyncGenerator[None]:
        async with self._client.session() as session:
            granted = await session.call("lease/grant", {"TTL": self._ttl_s})
            leases[:] = [granted["ID"]]
            leased = {**entry, "lease": granted["ID"]}
            await session.call("kv/put", leased)
            while True:
                yield
                await asyncio.sleep(self._ttl_s / RENEWALS_PER_TTL)
                renewal = await session.call("lease/keepalive", {"ID": granted["ID"]})
                if not renewal.get("TTL"):
                    return  # The lease has ended, so the caller registers the node again.
                lookup = await session.call("kv/range", {"key": entry["key"], "count_only": True})
                if not int(lookup.get("count", 0)):
                    _logger.warning("this node's key was deleted from etcd: writing it again")
                    await session.call("kv/put", leased)


def _base64(data: bytes) -> str:
    return b64encode(data).decode()


def _node(entry: dict[str, str]) -> NodeAddress | None:
    """Return the node in an entry, or None if the value is something else."""
    try:
        value = json.loads(b64decode(entry.get("value", "")))
    except ValueError:
        return None
    return node_of(value.get("url"), value) if isinstance(value, dict) else None
