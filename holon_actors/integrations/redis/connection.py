"""Connections to Redis: one server, a cluster, or a primary that Sentinel names."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from holon_actors.errors import ConfigError, MissingExtra

if TYPE_CHECKING:
    from redis.asyncio import Redis

__all__ = ["connect", "disconnect", "error_kinds"]

ANSWER_S = 10.0  # also of reads that wait for entries, which are asked to wait for less
TRIES = 3
CONNECTIONS_MAX = 2**31  # each call under way has one, and a pool that is full refuses the next
SENTINEL_PORT = 26379


def connect(url: str, what: str) -> Redis:
    """Return a client for an address. It connects when it is used. Raises `ConfigError` for another
    kind of address or an unknown option, and `MissingExtra`.

    - `redis://host:6379/0`, with `rediss` for TLS and `unix` for a socket
    - `redis+cluster://host:7000`: any node of a cluster
    - `redis+sentinel://host:26379,host:26379/name/0`: the primary that Sentinel calls `name`. A
      login is that of the primary. Sentinel's own is `?sentinel_username=&sentinel_password=`.
    """
    try:
        from redis import asyncio as redis  # noqa: PLC0415  # an extra
        from redis.asyncio.retry import Retry  # noqa: PLC0415  # as above
        from redis.backoff import FullJitterBackoff  # noqa: PLC0415  # as above
    except ImportError:
        raise MissingExtra("redis", what) from None
    # Said here, as the defaults differ between versions.
    options: dict[str, Any] = {
        "socket_timeout": ANSWER_S,
        "socket_connect_timeout": ANSWER_S,
        "max_connections": CONNECTIONS_MAX,
        "retry": Retry(FullJitterBackoff(cap=1.0, base=0.05), TRIES),
    }
    url = _for_bytes(url)
    try:
        if url.startswith(("redis+cluster://", "rediss+cluster://")):
            plain = url.replace("+cluster", "", 1)
            return redis.RedisCluster.from_url(plain, **options)  # type: ignore[return-value]
        if url.startswith(("redis+sentinel://", "rediss+sentinel://")):
            client = _by_sentinel(url, options)
        else:
            client = redis.Redis.from_url(url, **options)
        pool = client.connection_pool
        pool.connection_class(**pool.connection_kwargs)  # refuses unknown options
    except (ValueError, TypeError) as error:
        raise ConfigError(f"{what}: {_without_password(url)}: {error}") from None
    return client


def _for_bytes(url: str) -> str:
    """Return an address without `decode_responses`, which it may have for other clients."""
    place, _, query = url.partition("?")
    kept = "&".join(each for each in query.split("&") if not each.startswith("decode_responses="))
    return f"{place}?{kept}" if kept else place


def _by_sentinel(url: str, options: dict[str, Any]) -> Redis:
    from redis.asyncio.connection import parse_url  # noqa: PLC0415  # as above
    from redis.asyncio.sentinel import Sentinel  # noqa: PLC0415  # an extra, which is there

    place, _, query = url.partition("://")[2].partition("?")
    authority, _, path = place.partition("/")
    login, at, hosts = authority.rpartition("@")
    name, _, database = path.partition("/")
    if not name:
        raise ValueError("the name of the primary is missing: redis+sentinel://HOST:PORT/NAME")
    places = [urlsplit(f"//{each}") for each in hosts.split(",")]
    sentinels = [(each.hostname or "localhost", each.port or SENTINEL_PORT) for each in places]
    options = {"db": int(database or 0), **options, **parse_url(f"redis://{login}{at}?{query}")}
    if url.startswith("rediss"):
        options["ssl"] = True
    own_login = {key: options.pop(f"sentinel_{key}", None) for key in ("username", "password")}
    sentinel = Sentinel(sentinels, sentinel_kwargs={**options, **own_login, "db": 0}, **options)
    client: Redis = sentinel.master_for(name)
    return client


async def disconnect(client: Redis) -> None:
    """Close a client of `connect`, with those that it has for Sentinel."""
    pool = getattr(client, "connection_pool", None)  # a cluster has several
    for sentinel in getattr(getattr(pool, "sentinel_manager", None), "sentinels", ()):
        await sentinel.aclose()
    await client.aclose()


def _without_password(url: str) -> str:
    scheme, separator, rest = url.partition("://")
    if not separator:
        scheme, rest = "", url
    return scheme + separator + rest.rpartition("@")[2].partition("?")[0]


def error_kinds() -> tuple[type[Exception], ...]:
    """Return the errors that say that a server is away, and may come back."""
    from redis import exceptions  # noqa: PLC0415  # an extra, which is there

    return (
        exceptions.ConnectionError,
        exceptions.TimeoutError,
        exceptions.BusyLoadingError,
        exceptions.ClusterDownError,
        OSError,
    )
