"""Discovery through the catalog of Consul.

A node registers with its local agent, with a health check that expires unless the node renews it. A
watcher lists the healthy nodes with *blocking queries*: it sends the index of the last response,
and Consul holds the request until something has changed.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator
from functools import partial
from ssl import SSLContext
from typing import Any
from urllib.parse import quote

from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.mesh.discovery.base import Change, NodeAddress
from holon_actors.mesh.discovery.following import Announcer, NodeSets, SourceFailed, follow
from holon_actors.mesh.discovery.host_port import tcp_url
from holon_actors.mesh.discovery.node_facts import facts_of, node_of, tcp_parts
from holon_actors.runtime.rate_limit import RateLimit, TokenBucket

TTL_S = 15.0
RENEWALS_PER_TTL = 3
# Consul keeps the entry of a dead node for this long, but no longer lists it as healthy.
FORGOTTEN_AFTER = "10m"
WAIT_S = 60  # How long a blocking query waits for a change. Consul adds up to a sixteenth.
TIMEOUT_S = 10.0
# If the nodes change without pause, Consul is asked every few seconds, and not all the time.
QUESTIONS = RateLimit(1, interval=5.0, burst=2)

_logger = logging.getLogger("holon_actors")


class ConsulDiscovery(Announcer):
    """Finds the healthy nodes in Consul: `ConsulDiscovery("http://127.0.0.1:8500")`.

    - `url`: the agent on this machine, with which a node registers.
    - `token`: for an agent with access control.
    - `service`: the name in Consul's catalog, which all nodes of a system share.
    - `ttl`: after how many seconds without a heartbeat a node is no longer found.
    - `ssl`: for HTTPS, if the agent has a private certificate or requires a client certificate.

    Raises `ConfigError` if an argument is malformed, and `MissingExtra` without aiohttp.

    A command takes the token from `--discovery-token-file`, or from `HOLON_DISCOVERY_TOKEN`. If you
    pass no Consul token, a command uses `CONSUL_HTTP_TOKEN_FILE` or `CONSUL_HTTP_TOKEN`. A node's
    token needs `service:write` on the service `holon`. A router's token needs `service:read` on it,
    and `node:read`.

    Certificates work as for `EtcdDiscovery`.
    """

    def __init__(
        self,
        url: str,
        *,
        token: str | None = None,
        service: str = "holon",
        ttl: float = TTL_S,
        ssl: SSLContext | None = None,
    ) -> None:
        try:
            from holon_actors.mesh.discovery import http_client  # noqa: PLC0415  # an extra
        except ImportError as error:
            raise MissingExtra("http", "ConsulDiscovery") from error
        if not service:
            raise ConfigError('ConsulDiscovery(service=""): must not be empty')
        if not 0 < ttl < float("inf"):
            raise ConfigError(f"ConsulDiscovery(ttl={ttl}): must be more than 0 seconds")
        if token and not (token.isascii() and token.isprintable()):
            raise ConfigError("ConsulDiscovery(token): must be one line of ASCII characters")
        super().__init__(http_client.HTTP_ERRORS, "Consul")
        self._client = http_client.HttpClient(url, "ConsulDiscovery", ssl)
        self._check_status = http_client.check_status
        self._headers = self._client.basic_auth
        if token:
            self._headers["X-Consul-Token"] = token
        self._service = service
        self._ttl_s = ttl

    # --- watching ---

    def watch(self) -> AsyncIterator[Change]:
        """See `Discovery`."""
        return follow(self._read, self._errors, self._source)

    async def _read(self) -> NodeSets:
        path = f"/v1/health/service/{quote(self._service, safe='')}"
        clock = asyncio.get_running_loop().time
        questions = TokenBucket(QUESTIONS, clock())
        index = 0
        was_filtered = False
        async with self._client.session(self._headers) as session:
            while True:
                await asyncio.sleep(questions.wait_s(clock()))
                questions.take(clock())
                query = {"passing": "true"}
                silence_s = TIMEOUT_S
                if index:
                    query |= {"index": str(index), "wait": f"{WAIT_S}s"}
                    silence_s += WAIT_S * 17 / 16
                entries, headers = await session.json("GET", path, silence_s, params=query)
                is_filtered = headers.get("X-Consul-Results-Filtered-By-ACLs") == "true"
                if is_filtered and not was_filtered:
                    _logger.warning("Consul hides nodes: the token needs service:read, node:read")
                was_filtered = is_filtered
                yield _nodes(entries)
                index = next_index(index, int(headers["X-Consul-Index"]))

    # --- announcing ---

    async def announce(self, node: NodeAddress, service: str, instance: str) -> None:
        """See `Discovery`. Raises `ConfigError` if others cannot reach the node by TCP."""
        host, port = tcp_parts(node.url, "ConsulDiscovery")
        await self.withdraw(node)
        name = f"{self._service}-{service}-{instance}"
        entry = {
            "ID": name,
            "Name": self._service,
            "Tags": [service],
            "Address": host,
            "Port": port,
            "Meta": facts_of(node, service, instance),
            "Check": {
                "TTL": f"{self._ttl_s}s",
                "Status": "passing",
                "DeregisterCriticalServiceAfter": FORGOTTEN_AFTER,
            },
        }

        async def remove() -> None:
            await self._put(f"service/deregister/{quote(name, safe='')}")

        await self._start(node, partial(self._register, entry), remove)

    async def _register(self, entry: dict[str, Any]) -> AsyncGenerator[None]:
        if not await self._put("service/register", json=entry):
            raise SourceFailed("HTTP status 404")
        check = quote(f"service:{entry['ID']}", safe="")
        while True:
            yield
            await asyncio.sleep(self._ttl_s / RENEWALS_PER_TTL)
            # An old agent responds with 500 for an unknown check.
            if not await self._put(f"check/pass/{check}", unknown=(404, 500)):
                _logger.warning("Consul does not know this node's entry: registering again")
                return

    async def _put(self, path: str, unknown: tuple[int, ...] = (404,), **options: Any) -> bool:
        """Make a request to the agent. Returns False if it does not know what the path names."""
        async with (
            self._client.session(self._headers) as session,
            session.request("PUT", f"/v1/agent/{path}", **options) as response,
        ):
            if response.status not in unknown:
                self._check_status(response)
            return bool(response.status == 200)


def next_index(last: int, returned: int) -> int:
    """Return the index for the next question, by Consul's rules for blocking queries. One that goes
    backwards restarts with 0. Otherwise it is at least 1, as 0 would not wait.
    """
    return 0 if returned < last else max(returned, 1)


def _nodes(entries: Any) -> list[NodeAddress]:
    """Return the nodes in a response, without the entries that are not nodes."""
    nodes = []
    try:
        for entry in entries:
            host = entry["Node"]
            service = entry["Service"]
            url = tcp_url(service.get("Address") or host["Address"], service["Port"])
            nodes.append(node_of(url, service.get("Meta") or {}))
    except AttributeError, KeyError, TypeError:
        raise SourceFailed("the response is malformed") from None
    return [node for node in nodes if node is not None]
