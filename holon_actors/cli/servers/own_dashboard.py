"""The dashboard that a command serves beside its server, and the systems that it shows.

These are the systems of this process, the processes of `holon serve --processes`, and the workers
of a coordinator that can be attached to.

The dashboard reads a system through a *source*, an object with an `ask` method for admin requests.
Processes and workers come and go, so a task keeps the dictionary of sources up to date.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from itertools import islice
from typing import Any

from holon_transports import CodecError
from holon_transports.codec import dumps, loads

from holon_actors.actors import ActorRef, ActorSystem
from holon_actors.actors.admin import Refused
from holon_actors.cli.attach.errors import NodeNotReached
from holon_actors.cli.options.dashboard import DashboardOptions
from holon_actors.cli.servers.interface import Server
from holon_actors.cli.servers.process_group import ProcessGroup
from holon_actors.cli.servers.process_link import ProcessLink
from holon_actors.distributed import Coordinator
from holon_actors.errors import HolonError
from holon_actors.storage.addresses import store_at
from holon_actors.viz.dashboard import Dashboard
from holon_actors.viz.dashboard.routes import OwnSystem, RequestRefused, SystemSource

_UPDATE_S = 0.5
_TIMEOUT_S = 5.0
_WORKERS_MAX = 128


@asynccontextmanager
async def own_dashboard(server: Server, options: DashboardOptions) -> AsyncIterator[str]:
    """Serve the dashboard of a server that has started, during the block. Yields its URL."""
    local_sources = sources_of(server.systems)
    sources = dict(local_sources)
    _update(sources, local_sources, server)
    async with AsyncExitStack() as stack:
        store = None if options.store is None else store_at(options.store)
        if store is not None and store is not options.store:
            stack.push_async_callback(asyncio.to_thread, store.close)
        dashboard = Dashboard(sources, store=store, port=options.port, tokens=options.tokens)
        await stack.enter_async_context(dashboard)
        if isinstance(server, ProcessGroup | Coordinator):
            following = asyncio.create_task(_follow(sources, local_sources, server))
            stack.push_async_callback(asyncio.wait, [following])
            stack.callback(following.cancel)
        yield dashboard.address


def sources_of(systems: Iterable[ActorSystem]) -> dict[str, SystemSource]:
    """Return the systems of this process that can be attached to, each under its own name."""
    by_name: dict[str, SystemSource] = {}
    for number, system in enumerate(systems, 1):
        if system.attach is not False:
            name = f"{system.name} ({number})" if system.name in by_name else system.name
            by_name[name] = OwnSystem(system)
    return by_name


async def _follow(
    sources: dict[str, SystemSource], local_sources: dict[str, SystemSource], server: Server
) -> None:
    while True:
        await asyncio.sleep(_UPDATE_S)
        _update(sources, local_sources, server)


def _update(
    sources: dict[str, SystemSource], local_sources: dict[str, SystemSource], server: Server
) -> None:
    """Add and remove the sources of other processes, in place. A source that has not changed stays
    the same object.
    """
    current = dict(local_sources)
    if isinstance(server, ProcessGroup):
        current |= _of_processes(server)
    elif isinstance(server, Coordinator):
        for name, worker in islice(server._attachable_workers().items(), _WORKERS_MAX):
            label = f"{name} (worker)" if name in local_sources else name
            current[label] = _Worker(server.system, worker)
    updated = {}
    for name, source in current.items():
        is_unchanged = sources.get(name) == source
        updated[name] = sources[name] if is_unchanged else source
    if updated != sources:
        sources.clear()
        sources.update(updated)


def _of_processes(group: ProcessGroup) -> dict[str, SystemSource]:
    by_name: dict[str, SystemSource] = {}
    for number, (link, systems) in group.links.items():
        for system in systems:
            name = f"process {number}" if len(systems) == 1 else f"process {number}: {system}"
            by_name[name] = _Process(name, link, system)
    return by_name


@dataclass(frozen=True)
class _Worker:
    """The system of a worker, over the link that its coordinator has."""

    system: ActorSystem
    worker: ActorRef[Any]
    blocked = None  # a `SystemSource` may know what blocks its event loop, but this one never does

    async def ask(self, request: Any, timeout_s: float | None = None) -> Any:
        admin = self.system.ref(replace(self.worker.address, path="/system/admin", uid=None))
        answer = await admin.ask(request, timeout_s or _TIMEOUT_S)
        if isinstance(answer, Refused):
            raise RequestRefused(answer.text)
        return answer


@dataclass(frozen=True)
class _Process:
    """A system in a process of `holon serve --processes`. `answer_of` responds there."""

    name: str
    link: ProcessLink
    system: str
    blocked = None  # as in `_Worker`

    async def ask(self, request: Any, timeout_s: float | None = None) -> Any:
        limit_s = timeout_s or _TIMEOUT_S
        try:
            async with asyncio.timeout(limit_s):
                answer = await self.link.request("admin", self.system, dumps(request), limit_s)
        except TimeoutError:
            reason = f"no response within {limit_s:g} s; its event loop may be blocked"
            raise NodeNotReached(self.name, reason) from None
        except ConnectionError:
            raise NodeNotReached(self.name, "the process has ended") from None
        if isinstance(answer, str):
            raise RequestRefused(answer)
        return loads(answer)


async def answer_of(source: SystemSource, request: bytes, timeout_s: float) -> bytes | str:
    """Return the encoded response to an encoded request, or the text of an error."""
    try:
        return dumps(await source.ask(loads(request), timeout_s))
    except (HolonError, CodecError) as error:
        return str(error)
