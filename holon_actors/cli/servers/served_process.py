"""One of several `--processes`. `process_group.py` has the *supervisor*, which starts them.

The process has two sockets to the supervisor: a *link* for requests in both directions, and a
*channel* over which it gets HTTP connections. The supervisor closes the channel when a reload has
replaced the process.

The process then *retires*: it gets no new connections, asks its clients to reconnect, and goes on
serving them until they have. Only then does it *drain*, which is to reject new calls and finish
those in flight. So no call is rejected. Its durable jobs go to the other processes as soon as their
steps in flight have finished.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NoReturn, Protocol

from holon_actors.cli.servers.process_link import VARIABLE, LinkedStore, ProcessLink
from holon_actors.cli.servers.process_metrics import packed
from holon_actors.cli.servers.server_group import ProtocolServer, ServerGroup
from holon_actors.errors import HolonError
from holon_actors.runtime import Engine
from holon_actors.serving.jobs import Jobs
from holon_actors.serving.lifecycle import DRAIN_S
from holon_actors.util.tcp import HANDSHAKE_S

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem
    from holon_actors.telemetry.metric_values import Readings
    from holon_actors.viz.dashboard.routes import SystemSource


_STORE_POLL_S = 0.2


class Retiring(ProtocolServer, Protocol):
    """A server that shares its port with other processes."""

    _jobs: Jobs | None

    async def retire(self, timeout: float) -> None:
        """Return when its clients have moved to other processes, or after `timeout` seconds."""


class Observed(Protocol):
    """What runs in a process, as its metrics and the dashboard see it."""

    @property
    def systems(self) -> tuple[ActorSystem, ...]: ...

    def readings(self) -> Readings: ...


class ServedProcess:
    """What the supervising process has passed to this one."""

    def __init__(self, setting: str) -> None:
        link, channel, self.http_port, self.grpc_port = map(int, setting.split(","))
        self.link_socket = socket.socket(fileno=link)
        self.channel = socket.socket(fileno=channel)
        for connection in (self.link_socket, self.channel):
            connection.set_inheritable(False)
        self.group: Observed | None = None  # what runs in this process, once it has started
        self.link = ProcessLink(
            {"readings": self._readings, "systems": self._systems, "admin": self._admin}
        )
        # The systems that the dashboard can ask, by name.
        self._sources: dict[str, SystemSource] = {}
        self.store = LinkedStore(self.link)
        signal.signal(signal.SIGHUP, lambda *_: None)  # SIGHUP is meant for the supervisor

    @classmethod
    def of_environment(cls) -> ServedProcess | None:
        """Return the link to the supervisor, or None if this process has no supervisor.

        The variable is removed, so that programs which flows start do not inherit it.
        """
        setting = os.environ.pop(VARIABLE, None)
        return None if setting is None else cls(setting)

    async def _readings(self) -> object:
        return [] if self.group is None else packed(self.group.readings())

    async def _systems(self) -> list[str]:
        """Return the names of the systems that the dashboard can show."""
        from holon_actors.actors.admin import GetSystemLog  # noqa: PLC0415  # keeps startup fast
        from holon_actors.cli.servers.own_dashboard import sources_of  # noqa: PLC0415  # keeps startup fast

        self._sources = sources_of(() if self.group is None else self.group.systems)
        for source in self._sources.values():
            with suppress(HolonError):
                await source.ask(GetSystemLog())  # the first request makes the system keep its log
        return list(self._sources)

    async def _admin(self, system: str, request: bytes, timeout_s: float) -> bytes | str:
        from holon_actors.cli.servers.own_dashboard import answer_of  # noqa: PLC0415  # keeps startup fast

        return await answer_of(self._sources[system], request, timeout_s)

    async def metrics(self) -> str:
        """Return the metrics of all processes."""
        try:
            return str(await self.link.request("metrics"))
        except ConnectionError:
            return "" if self.group is None else self.group.readings().text()

    async def report_until(self, ended: asyncio.Event, reason: Callable[[], str | None]) -> None:
        """Notify the supervising process when the store becomes unavailable, or available again."""
        reported = None
        while not ended.is_set():
            with suppress(ConnectionError, TimeoutError):
                if (current := reason()) != reported:
                    reported = current
                    await self.link.request("unable", current)
                async with asyncio.timeout(_STORE_POLL_S):
                    await ended.wait()

    async def report_last_counts(self) -> None:
        """Leave the counts of this process to the supervising one."""
        with suppress(ConnectionError):
            await self.link.request("counted", await self._readings())


class SupervisedGroup(ServerGroup):
    """The servers of a supervised process, which get their connections from the supervisor."""

    def __init__(
        self,
        engine: Engine,
        servers: Mapping[str, Retiring],
        process: ServedProcess,
        flows: list[str],
        drain_s: float,
        entities: Sequence[str] = (),
    ) -> None:
        super().__init__(engine, servers)
        self._retiring = servers  # the servers by protocol
        self._jobs = next(iter(servers.values()))._jobs  # all servers share the engine of the jobs
        self._process = process
        self._flows = flows
        self._entities = entities
        self._drain_s = drain_s
        self._retired_at: float | None = None
        self._adopting: set[asyncio.Task[None]] = set()  # these pass connections to the HTTP server
        self._channel_ended = asyncio.Event()

    async def start(self) -> None:
        """Start the servers."""
        process = self._process
        await process.link.open(process.link_socket)
        await super().start()
        process.group = self
        process.channel.setblocking(False)
        asyncio.get_running_loop().add_reader(process.channel, self._receive)

    def _receive(self) -> bool:
        """Take one HTTP connection from the channel, or note that the channel has ended. Returns
        whether there may be more.
        """
        loop = asyncio.get_running_loop()
        try:
            data, descriptors, _, _ = socket.recv_fds(self._process.channel, 1, 1)
        except BlockingIOError:
            return False
        except ConnectionError:
            data = b""
            descriptors = []
        if not data:
            loop.remove_reader(self._process.channel)
            self._channel_ended.set()
        for descriptor in descriptors:
            os.set_inheritable(descriptor, False)
            adopting = self._retiring["http"].adopt(socket.socket(fileno=descriptor))  # type: ignore[attr-defined]
            task = loop.create_task(adopting)
            self._adopting.add(task)
            task.add_done_callback(self._adopting.discard)
        return bool(data)

    async def serve_forever(self) -> NoReturn:
        """Ask for connections, and serve until this process is replaced, or the supervising one has
        died.
        """
        # Once the supervisor has "ready", it sends work, and a signal must lead to a drain. That
        # holds only from here on, so "ready" is not sent in `start`.
        with suppress(ConnectionError):  # the channel has ended too
            await self._process.link.request("ready", self._flows, *self._entities)
        jobs = self._jobs
        if jobs is not None:
            await self._process.report_until(self._channel_ended, lambda: jobs.unavailable_reason)
        await self._channel_ended.wait()
        self._retired_at = asyncio.get_running_loop().time()
        # Release the jobs now, because retiring may use up the drain timeout that their steps need.
        if self._jobs is not None:
            self._jobs.release()
        if self._adopting:
            await asyncio.wait(self._adopting, timeout=self._drain_s)
        await asyncio.gather(*(server.retire(self._drain_s) for server in self._retiring.values()))
        raise asyncio.CancelledError  # as after a signal, a drain follows

    async def drain(self, timeout: float = DRAIN_S) -> int:
        """Drain within what retiring has left of the timeout, and report the last counts."""
        if self._retired_at is not None:
            timeout = max(0.0, self._retired_at + timeout - asyncio.get_running_loop().time())
        cancelled = await super().drain(timeout)
        await self._process.report_last_counts()
        # The supervisor passes no more connections now. Those that it has passed get a 503, which
        # is safe to retry, in place of a reset.
        while self._receive():
            pass
        if self._adopting:
            await asyncio.wait(self._adopting, timeout=HANDSHAKE_S)
        return cancelled

    async def stop(self) -> None:
        """End the servers and the link."""
        asyncio.get_running_loop().remove_reader(self._process.channel)
        self._process.channel.close()
        for task in self._adopting:
            task.cancel()
        try:
            await super().stop()
        finally:
            self._process.link.close()
