"""Finds a running host of stored actors in the roster of their store, for `--store`.

Any host will do, as it passes a request on to the others. An entry may have outlived its host, so
the hosts are dialled in turn, and the first one that responds counts.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing
from functools import partial
from typing import Any

import click

from holon_actors.actors import ActorSystem
from holon_actors.actors.admin import GetIdentity
from holon_actors.actors.keyed.core.entries import Entry, StoreIdentity, choose_contacts
from holon_actors.actors.keyed.own_socket import has_ended
from holon_actors.actors.remote.endpoints import endpoint_url
from holon_actors.cli.attach.connection import Attached, attach_to_process, client_system
from holon_actors.cli.attach.errors import NodeNotAnswering, NodeNotReached, NoSystem
from holon_actors.cli.attach.targets import Access, AttachTarget
from holon_actors.durable import StoreUnavailable
from holon_actors.durable.admin import identify_copy, read_entries
from holon_actors.errors import ConfigError, HolonError
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import Store

_HEAD_START_S = 0.25  # The next host is dialled so much later than the previous one.
_POLL_S = 0.1  # The time between two searches for a host that is starting.
_FAILURES_MAX = 3  # An error names so many hosts.

_Dial = Callable[[], Awaitable[Attached]]


async def find_host(address: str, name: str | None, access: Access, *, waits: bool) -> AttachTarget:
    """Return a host of a name, or of any name. With `waits`, the host and its store may appear
    during the timeout. Raises UsageError, and the errors of `_attach_to_host`.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + access.timeout_s
    async with client_system(access) as system:
        while True:
            try:
                with closing(store_at(address, create=False)) as store:
                    if store.name == ":memory:":
                        raise click.UsageError(
                            "--store: no other process can use a store in memory"
                        )
                    host = await _attach_to_host(system, store, name, access.timeout_s)
                    return host.target
            except NoSystem, ConfigError:
                if not waits or loop.time() >= deadline:
                    raise
            await asyncio.sleep(_POLL_S)


class AnyHost:
    """A connection to whichever host responds, as the `KeyHosts` of the dashboard. It tries those
    of the last survey, and then those of the store.
    """

    blocked = None

    def __init__(self, system: ActorSystem, store: Store | None, timeout_s: float) -> None:
        self._system = system
        self._store = store
        self._timeout_s = timeout_s
        self._host: Attached | None = None
        self._names_by_address: Mapping[str, str] = {}

    def note_hosts(self, names_by_address: Mapping[str, str]) -> None:
        """See `KeyHosts`."""
        self._names_by_address = names_by_address

    async def ask(self, request: Any, timeout_s: float | None = None) -> Any:
        """Send a request and return the response. Raises `HolonError`."""
        host = self._host = self._host or await self._attach()
        try:
            return await host.ask(request, timeout_s)
        except NodeNotReached, NodeNotAnswering:
            self._host = None
            raise

    async def _attach(self) -> Attached:
        surveyed = [
            partial(self._attach_at, AttachTarget(f"{name}@{address}", None, address, name))
            for address, name in self._names_by_address.items()
        ]
        if self._store is not None:
            # The store knows best, but only of its own stored actors.
            try:
                return await _attach_to_host(self._system, self._store, None, self._timeout_s)
            except HolonError:
                if not surveyed:
                    raise
        return await _attach_to_first(surveyed, "no host can be reached", "none is known")

    async def _attach_at(self, target: AttachTarget) -> Attached:
        return await attach_to_process(self._system, target, None, self._timeout_s)


async def _attach_to_host(
    system: ActorSystem, store: Store, name: str | None, timeout_s: float
) -> Attached:
    """Raises `NoSystem`, `StoreUnavailable`, `ConfigError`, and `InputRejected` without keys."""
    try:
        async with asyncio.timeout(timeout_s):
            entries = await read_entries(store)
    except TimeoutError:
        raise StoreUnavailable(store.name, f"no response within {timeout_s:g} s") from None
    candidates = _list_candidates(entries, name, identify_copy(store))
    text = f"no host of {name or 'stored actors'} can be reached through the store {store.name}"
    dials = [partial(_attach_to_entry, system, entry, timeout_s) for entry in candidates]
    return await _attach_to_first(dials, text, _advise(entries, name))


async def _attach_to_first(dials: Sequence[_Dial], problem: str, advice: str) -> Attached:
    """Return the first connection that succeeds. Raises `NoSystem`, and `InputRejected`."""

    async def dial_in_turn(index: int) -> Attached:
        await asyncio.sleep(index * _HEAD_START_S)
        return await dials[index]()

    attempts = [asyncio.create_task(dial_in_turn(index)) for index in range(len(dials))]
    failures = []
    try:
        for attempt in asyncio.as_completed(attempts):
            try:
                return await attempt
            except (NodeNotReached, NodeNotAnswering) as error:
                failures.append(str(error))
    finally:
        for task in attempts:
            task.cancel()
        await asyncio.gather(*attempts, return_exceptions=True)
    raise NoSystem(f"{problem}: {'; '.join(failures[:_FAILURES_MAX]) or advice}")


def _list_candidates(
    entries: Sequence[Entry], name: str | None, identity: StoreIdentity
) -> list[Entry]:
    """Return the hosts to dial, the oldest first: a script is likely to end before a server."""
    hosts = [entry for entry in entries if name is None or name in entry.names]
    running = [entry for entry in hosts if not has_ended(entry)]
    # A host with `bind` may be dead, while one without has yet to remove its entry.
    unbound = [entry for entry in running if not entry.has_bind]
    chosen = {*choose_contacts(running, identity), *choose_contacts(unbound, identity)}
    return sorted(chosen, key=lambda entry: (not entry.has_bind, entry.rank, entry.number))


def _advise(entries: Sequence[Entry], name: str | None) -> str:
    names = sorted({listed_name for entry in entries for listed_name in entry.names})
    if name is not None and names and name not in names:
        return f"it lists only hosts of {', '.join(names)}"
    return "start one"


async def _attach_to_entry(system: ActorSystem, entry: Entry, timeout_s: float) -> Attached:
    url = endpoint_url(entry.endpoint)
    target = AttachTarget(label=f"{entry.system_name}@{url}", endpoint=url, peer=entry.system_name)
    host = await attach_to_process(system, target, entry.process, timeout_s)
    await host.ask(GetIdentity())  # This fails if the host has `attach=False`.
    return host
