"""Checks the arguments of a client when it is created, long before it may first connect."""

import os
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from holon_actors.actors.kernel.asks.deadlines import DURATION_TYPES, parse_timeout
from holon_actors.actors.keyed.core.environment import Contact
from holon_actors.actors.keyed.lanes.caller import Origin
from holon_actors.actors.remote import endpoints
from holon_actors.actors.system import ActorSystem
from holon_actors.errors import ConfigError
from holon_actors.typed_values.setting_checks import Duration


def parse_origin(seeds: str | Sequence[str] | None, store: Any) -> Origin:
    """Return where a client finds its hosts. Raises `ConfigError` and `InvalidAddress`."""
    if (seeds is None) == (store is None):
        raise ConfigError(
            "ClusterClient: give either seeds, or store= with the address of the store of stored"
            " actors"
        )
    if seeds is not None:
        return _parse_seeds(seeds)
    if store == ":memory:":
        raise ConfigError('ClusterClient(store=":memory:"): only its own host can open that store')
    # Imported here, as a client with seeds needs no storage.
    from holon_actors.stored import StoredHostListing  # noqa: PLC0415

    if isinstance(store, str | os.PathLike) and "://" not in os.fspath(store):
        store = Path(store).expanduser().absolute()  # The process may change its directory later.
    StoredHostListing(store).close()  # This checks the address, and does not connect.
    return partial(StoredHostListing, store)


def _parse_seeds(seeds: str | Sequence[str]) -> list[Contact]:
    """Return the nodes that `seeds` names. Raises `ConfigError` and `InvalidAddress`."""
    urls: object = seeds.split(",") if isinstance(seeds, str) else seeds
    if not isinstance(urls, Sequence) or not all(isinstance(url, str) for url in urls):
        raise ConfigError(
            f"ClusterClient({seeds!r:.80}): expected endpoints such as tcp://127.0.0.1:7400, as a"
            " list or joined by commas"
        )
    contacts = [
        Contact(endpoints.findable_endpoint(url), endpoints.named_peer(url))
        for url in map(str.strip, urls)
        if url
    ]
    if not contacts:
        raise ConfigError("ClusterClient: the list of seeds is empty")
    return contacts


def check_system_options(options: dict[str, Any]) -> dict[str, Any]:
    """Return the arguments for each `ActorSystem` of a client. Raises as its constructor."""
    for option in ("bind", "advertise"):
        if options.get(option) is not None:
            raise ConfigError(f"ClusterClient({option}=...): a client does not listen")
    name = "client"
    security = options.get("security")
    if security is not None:
        # With keys, a peer must have the name of its key.
        name = Path(security.key).name.removesuffix(".key_secret")
    checked = {"name": name, **options}
    ActorSystem(**checked)  # This starts nothing.
    return checked


def parse_close_timeout(timeout: Duration) -> float:
    """Return the timeout of `close` in seconds. Raises `ConfigError`."""
    if isinstance(timeout, DURATION_TYPES):
        return parse_timeout(timeout, "close")
    seconds: object = timeout
    if not isinstance(seconds, int | float) or not seconds >= 0:
        raise ConfigError(
            f'close(timeout={timeout!r}): expected seconds, or a string such as "30s"'
        )
    return seconds
