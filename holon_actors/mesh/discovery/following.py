"""The retry loops that discoveries share when they talk to a remote *source*, such as Consul.

A source may be unreachable at any time, and that must stop neither a router nor a node. `follow`
turns a source's sets of nodes into changes, and keeps the known nodes during an outage.
`Announcement` keeps one node registered. Both start again after a failure, with growing pauses.
"""

import asyncio
import logging
import random
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable
from contextlib import aclosing
from dataclasses import dataclass

from holon_actors.mesh.discovery.base import Change, NodeAddress
from holon_actors.mesh.discovery.told_nodes import ToldNodes
from holon_actors.util.backoff import jittered_backoff_s

RETRY_S = 0.5
RETRY_MAX_S = 15.0
ANNOUNCE_S = 2.0  # how long the start of a node may wait for a source

NodeSets = AsyncGenerator[Iterable[NodeAddress]]
Register = Callable[[], AsyncGenerator[None]]
Remove = Callable[[], Awaitable[None]]

_logger = logging.getLogger("holon_actors")


class SourceFailed(Exception):
    """A source responded, but not as it should. The text must not contain its URL."""


async def follow(
    read: Callable[[], NodeSets], errors: tuple[type[Exception], ...], source: str
) -> AsyncGenerator[Change]:
    """Yield the changes between the complete sets of nodes that `read()` yields.

    If `read()` raises one of `errors`, the watcher keeps the nodes that it was notified of, and
    `read()` is called again after a pause; if it ends, at once. `source` is a name for the log.
    """
    told = ToldNodes()
    async with aclosing(_persist(read, errors, source)) as sets:
        async for nodes in sets:
            change = told.change_to(nodes)
            if change is not None:
                yield change


@dataclass(slots=True, eq=False, repr=False)
class Announcement:
    """A node that is registered at a remote source, from `start` to `end`.

    `_register()` registers the node, and yields then and after each renewal. It is called again
    when it ends, or after a pause when it raises one of `_errors`. `_remove()` ends the
    registration. `_errors` must include OSError, because a timeout is an OSError.
    """

    _register: Register
    _remove: Remove
    _errors: tuple[type[Exception], ...]
    _source: str
    _task: asyncio.Task[None] | None = None
    problem: str | None = None  # why the node is not registered; None while it is

    async def start(self) -> None:
        """Register the node. If that takes longer than `ANNOUNCE_S`, it continues in the
        background.
        """
        self.problem = f"not registered in {self._source} yet"
        loop = asyncio.get_running_loop()
        registered = loop.create_future()
        self._task = loop.create_task(self._keep(registered))
        await asyncio.wait(
            [self._task, registered], timeout=ANNOUNCE_S, return_when=asyncio.FIRST_COMPLETED
        )
        if self._task.done():
            self._task.result()  # This raises an error that is not among `_errors`.

    async def _keep(self, registered: asyncio.Future[None]) -> None:
        def note(reason: str) -> None:
            self.problem = f"not registered in {self._source}: {reason}"

        async with aclosing(_persist(self._register, self._errors, self._source, note)) as renewals:
            async for _ in renewals:
                self.problem = None
                if not registered.done():
                    registered.set_result(None)

    async def end(self) -> None:
        """Remove the node. If the source does not respond, it forgets the node by itself."""
        assert self._task is not None
        self._task.cancel()
        await asyncio.wait([self._task])
        try:
            async with asyncio.timeout(ANNOUNCE_S):
                await self._remove()
        except self._errors as error:
            _logger.warning(
                "could not deregister this node from %s: %s", self._source, _reason(error)
            )


class Announcer:
    """The part of a discovery that keeps an `Announcement` for each of its nodes."""

    def __init__(self, errors: tuple[type[Exception], ...], source: str) -> None:
        self._errors = errors
        self._source = source
        self._announcements: dict[str, Announcement] = {}  # by address

    async def _start(self, node: NodeAddress, register: Register, remove: Remove) -> None:
        announcement = Announcement(register, remove, self._errors, self._source)
        self._announcements[node.url] = announcement
        await announcement.start()

    def why_not_announced(self, node: NodeAddress) -> str | None:
        """See `Discovery`."""
        announcement = self._announcements.get(node.url)
        return None if announcement is None else announcement.problem

    async def withdraw(self, node: NodeAddress) -> None:
        """See `Discovery`."""
        announcement = self._announcements.pop(node.url, None)
        if announcement is not None:
            await announcement.end()


async def _persist[T](
    read: Callable[[], AsyncGenerator[T]],
    errors: tuple[type[Exception], ...],
    source: str,
    on_failure: Callable[[str], None] | None = None,
) -> AsyncGenerator[T]:
    """Yield what `read()` yields, without end.

    The pauses grow until `read()` has worked for a while: a source may respond at first and reject
    what follows.
    """
    clock = asyncio.get_running_loop().time
    rng = random.Random()  # noqa: S311  # only for jitter
    failures = 0
    failing = False
    while True:
        started = clock()
        try:
            async with aclosing(read()) as items:
                async for item in items:
                    if failing:
                        _logger.info("%s is reachable again", source)
                    failing = False
                    yield item
        except errors as error:
            if on_failure is not None:
                on_failure(_reason(error))
            if not failing:
                _logger.warning("%s failed, retrying: %s", source, _reason(error))
            failing = True
            failures = 1 if clock() - started > RETRY_MAX_S else failures + 1
            await asyncio.sleep(jittered_backoff_s(failures, RETRY_S, RETRY_MAX_S, rng))


def _reason(error: Exception) -> str:
    """Describe an error for the log. The text of another package's error is left out, as it may
    contain a URL with a password.
    """
    return str(error) if isinstance(error, SourceFailed) else type(error).__name__
