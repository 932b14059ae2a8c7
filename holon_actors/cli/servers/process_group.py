"""`--processes N`: starts, replaces and reloads the processes of `holon serve` or `holon worker`.

This process, the *supervisor*, loads no flow. It holds what the others share: the ports, the
idempotency keys and the sums of the metrics. Each of them, a *member*, runs the same command line
(see `served_process.py`).

There are N *slots*, and the member in a slot takes calls. A reload starts a new member for one slot
after another. Each member has two sockets to the supervisor: a *link* for requests, and a *channel*
over which it gets HTTP connections. Closing the channel tells the member to retire.

To *retire* is to send one's clients to other members, and then to *drain*: to finish the work in
flight and exit. A member is *blocked* while its event loop stands still. If it runs durable jobs it
holds a *lease* on them, which keeps other processes from taking them over. A blocked member that
still holds its lease is *spared*, and not killed yet.
"""

import asyncio
import errno
import logging
import math
import os
import signal
import socket
import sys
from asyncio.subprocess import DEVNULL, Process
from collections import deque
from collections.abc import Coroutine
from contextlib import ExitStack, suppress
from dataclasses import astuple, dataclass, field
from pathlib import Path
from typing import Any, NoReturn

import click
from holon_transports import EndpointInUse

from holon_actors.cli.exits import ExitCode
from holon_actors.cli.options.durable import hide_store
from holon_actors.cli.servers.interface import Announcement
from holon_actors.cli.servers.logs import notice
from holon_actors.cli.servers.process_link import VARIABLE, ProcessLink
from holon_actors.cli.servers.process_metrics import ProcessMetrics
from holon_actors.cli.servers.process_watch import ProcessWatch, send_signal
from holon_actors.serving import MemoryStore
from holon_actors.serving.lifecycle import DRAINING, STARTING, Startable
from holon_actors.serving.shield import whole
from holon_actors.storage.addresses import store_at
from holon_actors.util.backoff import backoff_s
from holon_actors.util.loops.asyncio_private import quiet_shield
from holon_actors.util.tcp import BACKLOG, BUSY_S, count_unsent_bytes, finish_handshakes

Address = tuple[str, int]

_ACCEPTS_MAX = 128  # in one iteration of the event loop
_RETRY_S = 0.05  # the pause in accepting, if no process can take a connection
_BLOCKED_S = 0.5  # a process that leaves a connection unread for this long counts as blocked

_HOLON = sys.executable, "-m", "holon_actors.cli"
_METRICS_WAIT_S = 0.5  # a process that is busy for longer counts with its last readings
_METRICS_EVERY_S = 5.0  # a killed process loses at most this much of its counts
_RESTART_S = 0.1  # the first delay before a failing process is replaced
_RESTART_MAX_S = 10.0  # the longest such delay
_STABLE_S = 10.0  # a process that has lived this long is replaced without a delay

_log = logging.getLogger("holon_actors")


# --- the ports, which stay open while processes come and go ---


def bound(address: Address, *, shared: bool = False) -> socket.socket:
    """Return a socket that is bound to `address`. Raises `EndpointInUse`."""
    host, port = address
    sock = None
    try:
        candidates = socket.getaddrinfo(
            host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        # A candidate starts with its address family, and that of IPv4 is the lowest.
        family, kind, *_, socket_address = min(candidates, key=lambda candidate: candidate[0])
        sock = socket.socket(family, kind)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if shared:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        sock.bind(socket_address)
    except OSError as error:
        if sock is not None:
            sock.close()
        raise EndpointInUse(f"{host}:{port}", str(error.strerror)) from error
    return sock


def reserved(address: Address) -> socket.socket:
    """Return a socket that keeps a free port for gRPC servers, which each listen by themselves."""
    # Binding without SO_REUSEPORT first proves that no other server has the port.
    with bound(address) as alone:
        _, port, *_ = alone.getsockname()
    host, _ = address
    return bound((host, port), shared=True)


class Distributor:
    """Accepts connections, and passes them to processes in turn.

    If the processes shared the listening socket, the quickest would take most connections. If each
    had its own, those waiting at the socket of a process that ends would be lost.
    """

    def __init__(self, listener: socket.socket) -> None:
        listener.listen(BACKLOG)
        listener.setblocking(False)
        self._listener = listener
        self._loop = asyncio.get_running_loop()
        self._channels: deque[socket.socket] = deque()
        # For each channel, the last time at which it had no unread connections.
        self._empty_at: dict[socket.socket, float] = {}
        # An accepted connection that no process could take yet.
        self._held: socket.socket | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._accepted_at = -math.inf
        self._loop.add_reader(listener, self._accept)

    def add(self, channel: socket.socket) -> None:
        """Pass connections to the process at the other end of a Unix socket."""
        channel.setblocking(False)
        self._channels.append(channel)

    def remove(self, channel: socket.socket) -> None:
        """Stop passing connections to a channel."""
        if channel in self._channels:
            self._channels.remove(channel)
            self._empty_at.pop(channel, None)

    async def remove_for_good(self, channel: socket.socket) -> None:
        """Remove a channel that no other will replace. The port closes with the last one, or new
        connections would wait in its backlog, only to be reset.
        """
        if list(self._channels) == [channel]:
            await self.close_gracefully()
        self.remove(channel)

    async def close_gracefully(self) -> None:
        """Close the port, after passing on the clients that are connecting."""
        if self._is_open and self._loop.time() < self._accepted_at + BUSY_S:
            await finish_handshakes([self._listener])
        self.close()

    @property
    def _is_open(self) -> bool:
        return self._listener.fileno() >= 0

    def close(self) -> None:
        """Close the port at once."""
        if not self._is_open:
            return
        self._accept()
        self._loop.remove_reader(self._listener)
        self._listener.close()
        if self._timer is not None:
            self._timer.cancel()
        if self._held is not None:
            self._held.close()

    def _accept(self) -> None:
        for _ in range(_ACCEPTS_MAX):
            try:
                self._held = self._held or self._listener.accept()[0]
            except BlockingIOError, ConnectionError:
                return
            except OSError as error:
                if error.errno in (errno.EMFILE, errno.ENFILE):
                    _log.warning("no connection can be accepted: %s", error.strerror)
            if self._held is None or not self._pass_on(self._held):
                # Pause accepting. Further connections wait in the listener's backlog meanwhile.
                self._loop.remove_reader(self._listener)
                if self._timer is not None:  # `close` also accepts during a pause.
                    self._timer.cancel()
                self._timer = self._loop.call_later(_RETRY_S, self._resume)
                return
            self._held.close()
            self._held = None
            self._accepted_at = self._loop.time()

    def _resume(self) -> None:
        self._loop.add_reader(self._listener, self._accept)
        self._accept()

    def _pass_on(self, connection: socket.socket) -> bool:
        """Send a connection to the next process, preferably one that is not blocked.

        Returns False if no process could take it.
        """
        for even_if_blocked in (False, True):
            for _ in range(len(self._channels)):
                self._channels.rotate(-1)
                channel = self._channels[-1]
                if even_if_blocked or not self._is_blocked(channel):
                    with suppress(OSError):  # the channel is full, or its process has ended
                        socket.send_fds(channel, [b"c"], [connection.fileno()])
                        return True
        return False

    def _is_blocked(self, channel: socket.socket) -> bool:
        """Return whether a process has left a connection unread for a while."""
        now = self._loop.time()
        if not count_unsent_bytes(channel.fileno()):
            self._empty_at[channel] = now
        return now - self._empty_at.setdefault(channel, now) > _BLOCKED_S


# --- the working directory of new processes ---


def linked_directory() -> str | None:
    """Return the path of the working directory, if it was reached through a symbolic link.

    A deploy may switch a link, such as `/srv/current`, to a new release, in which new processes
    should start. The kernel knows only the old target, but a shell leaves the link in `PWD`.
    """
    path = Path(os.environ.get("PWD", ""))
    with suppress(OSError):
        if path.is_absolute() and path != Path.cwd() and path.samefile("."):
            return str(path)
    return None


def pinned_store(address: str) -> str:
    """Return an address of the same store that does not depend on the working directory, so that
    new processes take over the jobs of the old ones. Raises `ConfigError`.
    """
    if address.startswith(("postgres:", "postgresql:")):
        return address
    return os.path.realpath(store_at(address).name)


# --- the supervisor ---


@dataclass(frozen=True, kw_only=True)
class GroupSettings:
    """What the supervisor needs of the command line."""

    count: int
    http: Address | None = None
    grpc: Address | None = None
    drain_s: float  # the time that a process needs to drain
    # How long the HTTP port stays open in a drain, or None for as long as a process drains.
    close_http_after_s: float | None = None
    watchdog_s: float  # how long a process may be blocked
    store: str | None = field(default=None, repr=False)
    has_dashboard: bool = False


class _Member:
    """A process, from its start until it has ended."""

    def __init__(self, process: Process, channel: socket.socket, watch: ProcessWatch) -> None:
        self.process = process
        self.watch = watch
        self.watchdog = watch.watchdog
        self.channel = channel  # for HTTP connections
        self.link: ProcessLink
        # The names of its flows once the process is ready, or None if it has ended before that.
        self.flows: asyncio.Future[list[str] | None] = asyncio.get_running_loop().create_future()
        self.systems: list[str] = []  # the names of its actor systems, if there is a dashboard
        self.ready_at = 0.0
        self.unavailable_reason: str | None = None  # such as an outage of its store
        # An ending process gets no further signal, as it may have removed its handler already.
        self.is_ending = False
        # A retiring process has run its last job, and is stopped by closing its channel.
        self.is_retiring = False

    @property
    def why_blocked(self) -> str | None:
        if not self.watchdog.is_blocked:
            return None
        return f"process {self.process.pid} has been blocked for {self.watchdog.silent_s:.0f} s"

    def terminate(self, drain_s: float) -> None:
        self.watchdog.expect_exit(drain_s, is_final=True)
        if self.is_retiring:
            self.channel.close()
        elif not self.is_ending:
            self.is_ending = True
            send_signal(self.process, signal.SIGTERM)


class ProcessGroup(Startable):
    """Processes that serve the same ports, or run the jobs of one store."""

    systems = ()

    def __init__(self, settings: GroupSettings) -> None:
        count = settings.count
        self._settings = settings
        self._addresses = {"http": settings.http, "grpc": settings.grpc}
        self._directory = linked_directory()
        self._arguments, self._environment = self._command_line()
        self._slots: list[_Member | None] = [None] * count
        # All members, including those without a slot, each with the task that waits for its end.
        self._members: dict[_Member, asyncio.Task[None]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._reloading: asyncio.Task[None] | None = None
        self._sockets = ExitStack()
        self._distributor: Distributor | None = None
        self._metrics = ProcessMetrics()
        self._store = MemoryStore(asyncio.get_running_loop().time)  # the idempotency keys
        self._has_started = False
        self._is_leaving = False  # the group is shutting down
        self._failures = [0] * count  # the number of failures in a row, for each slot
        self.ports = {"http": 0, "grpc": 0}
        self.flows: list[str] = []
        self.entities: list[str] = []
        self.announcement = Announcement("", {})  # as sent by the last worker that has started

    def _command_line(self) -> tuple[list[str], dict[str, str]]:
        arguments = sys.argv[1:]
        if self._directory is not None and self._settings.store is not None:
            arguments += ["--store", pinned_store(self._settings.store)]  # the last value counts
        return hide_store(arguments)

    @property
    def why_not_alive(self) -> str | None:
        """Why `/healthz` fails: all processes are blocked, or one that cannot be replaced yet."""
        for member in self._members:
            if member.watchdog.is_blocked and member.watchdog.holds_lease:
                return member.why_blocked
        # An empty slot gives None, so the group is alive while a process is being replaced.
        reasons = [None if member is None else member.why_blocked for member in self._slots]
        return reasons[0] if all(reasons) else None

    @property
    def why_not_ready(self) -> str | None:
        """None while a process takes calls, or else the reason."""
        if self._is_leaving:
            return DRAINING
        if not self._has_started:
            return STARTING
        reasons = [
            member.why_blocked or member.unavailable_reason for member in filter(None, self._slots)
        ]
        if None in reasons:
            return None
        return reasons[0] if reasons else "all processes have ended, and are being replaced"

    @property
    def pids(self) -> list[int]:
        """The ids of the processes that take calls."""
        return [member.process.pid for member in self._slots if member is not None]

    def with_pids(self, started: Announcement) -> Announcement:
        """Return an announcement with the ids of the processes."""
        text = f"{started.text}\n  processes {', '.join(map(str, self.pids))}"
        return Announcement(text, started.fields | {"pids": self.pids})

    @property
    def links(self) -> dict[int, tuple[ProcessLink, list[str]]]:
        """The link to each process that takes calls, and the names of its systems. A process has
        the number of the one that it has replaced.
        """
        slots = enumerate(self._slots, 1)
        return {
            number: (member.link, member.systems) for number, member in slots if member is not None
        }

    # --- start and end ---

    async def start(self) -> None:
        """Start all processes. If one fails, it has printed why, and its exit code is ours."""
        try:
            self._listen()
            signal.signal(signal.SIGHUP, signal.SIG_IGN)  # until there is something to reload
            # The first process starts alone, so that an error in the user's code is printed only
            # once.
            await self._start_slot(0)
            await asyncio.gather(*map(self._start_slot, range(1, len(self._slots))))
        except BaseException as error:
            if isinstance(error, asyncio.CancelledError) and self.pids and self._settings.store:
                self._is_leaving = True  # jobs are running, so the signal gets a graceful shutdown
                return
            await self.stop()
            raise
        loop = asyncio.get_running_loop()
        signal.signal(signal.SIGHUP, lambda *_: loop.call_soon_threadsafe(self._on_hangup))
        self._spawn(self._read_metrics_regularly())
        self._has_started = True
        for member in filter(None, self._slots):
            self._open_channel(member)

    def _listen(self) -> None:
        for protocol, open_port in (("http", bound), ("grpc", reserved)):
            address = self._addresses[protocol]
            if address is not None:
                port = self._sockets.enter_context(open_port(address))
                self.ports[protocol] = port.getsockname()[1]
                if protocol == "http":
                    self._distributor = Distributor(port)
                    self._sockets.callback(self._distributor.close)

    async def _start_slot(self, slot: int) -> None:
        member = await self._start_member()
        if member.process.returncode is not None:
            if member.process.returncode < 0:
                _log.error("a process ended with %s before it was ready", _ending_of(member))
            raise click.exceptions.Exit(max(member.process.returncode, 1))
        self._place(member, slot)

    async def serve_forever(self) -> NoReturn:
        """Wait until the caller is cancelled, unless that has happened during the start."""
        if self._is_leaving:
            raise asyncio.CancelledError
        await asyncio.get_running_loop().create_future()
        raise AssertionError("this future is never completed")

    async def drain(self, timeout: float) -> int:
        """Let all processes drain, each within its own timeout. Returns how many ended badly."""
        self._is_leaving = True
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        serving = [member for member in self._members if member.flows.done()]
        for member in self._members:
            member.terminate(self._settings.drain_s)
        delay_s = self._settings.close_http_after_s
        if self._distributor is not None and delay_s is not None:
            self._spawn(_close_after(self._distributor, delay_s))
        await asyncio.gather(*self._members.values())
        for member in serving:
            # A process that exits with `FAILED` has logged the reason itself.
            if member.process.returncode not in (0, ExitCode.FAILED):
                _log.error("process %d ended with %s", member.process.pid, _ending_of(member))
        return sum(member.process.returncode != 0 for member in serving)

    async def stop(self) -> None:
        """End all processes, and close the ports."""
        try:
            await self.drain(0.0)
        finally:
            for task in self._tasks:
                task.cancel()
            self._sockets.close()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    # --- one process ---

    async def _start_member(self) -> _Member:
        """Start a process. Returns when it is ready, or has ended."""
        # `whole` delays a cancellation until the launch is complete, so that no process is lost.
        member = await whole(self._launch())
        try:
            if await quiet_shield(member.flows) is None:
                await member.process.wait()
            elif self._settings.has_dashboard:
                try:
                    member.systems = await member.link.request("systems")
                except ConnectionError:
                    await member.process.wait()
        except asyncio.CancelledError:
            member.terminate(self._settings.drain_s)
            raise
        return member

    async def _launch(self) -> _Member:
        """Start a process with its link and its channel, and begin to watch it."""
        # `theirs` closes the child's ends of the sockets once it has inherited them. `ours` closes
        # the supervisor's ends only if the start fails.
        with ExitStack() as ours, ExitStack() as theirs:
            link, their_link = _pair(ours, theirs)
            channel, their_channel = _pair(ours, theirs)
            watch = ProcessWatch(self._settings.watchdog_s)
            ours.callback(watch.close)
            shared = their_link.fileno(), their_channel.fileno()
            setting = ",".join(map(str, (*shared, self.ports["http"], self.ports["grpc"])))
            # The process gets its own process group, so that Ctrl-C reaches only the supervisor.
            # Otherwise it would get two signals.
            process = await asyncio.create_subprocess_exec(
                *_HOLON,
                *self._arguments,
                cwd=self._directory,
                env=self._environment | watch.environment | {VARIABLE: setting},
                stdin=DEVNULL,
                pass_fds=(*shared, *watch.write_ends),
                process_group=0,
            )
            ours.pop_all()
        member = _Member(process, channel, watch)
        member.link = ProcessLink(self._handlers_for(member))
        await member.link.open(link)
        self._members[member] = asyncio.get_running_loop().create_task(self._watch(member))
        return member

    def _handlers_for(self, member: _Member) -> dict[str, Any]:
        """Return the handlers for the requests that a member sends over its link."""

        async def ready(flows: list[str], *entities: str) -> None:
            self.entities = list(entities)
            if not member.flows.done():
                member.flows.set_result(flows)

        async def announce(text: str, fields: dict[str, Any]) -> None:
            self.announcement = Announcement(text, fields)

        async def unable(reason: str | None) -> None:
            member.unavailable_reason = reason

        async def counted(readings: list[Any]) -> None:
            # A process sends its last counts when it has drained, and stops after the response.
            await self._note_readings(member, readings)
            if self._is_leaving and self._distributor is not None:
                await self._distributor.remove_for_good(member.channel)

        async def retiring() -> None:
            if member in self._slots and not self._is_leaving:
                slot = self._slots.index(member)
                self._slots[slot] = None
                self._failures[slot] = 0
                member.is_retiring = True
                self._spawn(self._replace(slot))

        async def begin(key: str, fingerprint: str, hold: float, again: bool) -> Any:
            record = await self._store.begin(key, fingerprint, hold, again=again)
            return None if record is None else astuple(record)

        store = self._store
        return {
            "ready": ready,
            "announce": announce,
            "unable": unable,
            "retiring": retiring,
            "counted": counted,
            "metrics": self.metrics,
            "begin": begin,
            "renew": store.renew,
            "finish": store.finish,
            "forget": store.forget,
        }

    def _place(self, member: _Member, slot: int) -> None:
        """Let a process take the calls of a slot, in place of the one that has it."""
        replaced = self._slots[slot]
        self._slots[slot] = member
        member.ready_at = asyncio.get_running_loop().time()
        self.flows = member.flows.result() or []
        # During the start all channels open together, or `/readyz` would succeed too early.
        if self._has_started:
            self._open_channel(member)
        if replaced is not None:
            replaced.is_ending = True
            replaced.watchdog.expect_exit(self._settings.drain_s)
            self._close_channel(replaced)

    def _open_channel(self, member: _Member) -> None:
        if self._distributor is not None:
            self._distributor.add(member.channel)

    def _close_channel(self, member: _Member) -> None:
        """Pass no more connections. The end of its channel tells a process to retire."""
        if self._distributor is not None:
            self._distributor.remove(member.channel)
        member.channel.close()

    async def _watch(self, member: _Member) -> None:
        """Wait until a member has exited, clean up after it, and replace it if it had a slot."""
        await member.watch.run(member.process)
        member.watch.close()
        self._close_channel(member)
        member.link.close()
        del self._members[member]
        self._metrics.end(member)
        if not member.flows.done():
            member.flows.set_result(None)
        if member in self._slots:
            slot = self._slots.index(member)
            self._slots[slot] = None
            if not self._is_leaving:
                _log.error(
                    "process %d ended with %s: replacing it", member.process.pid, _ending_of(member)
                )
                self._metrics.restarts += 1
                lived_s = asyncio.get_running_loop().time() - member.ready_at
                self._failures[slot] = 0 if lived_s >= _STABLE_S else self._failures[slot] + 1
                self._spawn(self._replace(slot))

    async def _replace(self, slot: int) -> None:
        """Start processes until one is ready for an empty slot, with a backoff after failures."""
        while self._slots[slot] is None:  # a reload may fill the slot meanwhile
            if self._failures[slot]:
                delay_s = backoff_s(self._failures[slot], _RESTART_S, _RESTART_MAX_S, "exponential")
                await asyncio.sleep(delay_s)
            try:
                member = await self._start_member()
            except OSError as error:
                _log.error("a process could not be started: %s", error)
            else:
                if member.process.returncode is None:
                    self._place(member, slot)
                    return
            self._failures[slot] += 1

    # --- reloading ---

    def _on_hangup(self) -> None:
        if self._is_leaving:
            return
        if self._reloading is not None:
            # The code of a reload in progress is out of date now, and may never become ready.
            self._reloading.cancel()
        self._reloading = self._spawn(self._reload())

    async def _reload(self) -> None:
        """Replace the members one slot after another. Stops if a new one fails to start."""
        notice("reloading")
        for slot in range(len(self._slots)):
            try:
                member = await self._start_member()
                reason = None if member.process.returncode is None else _ending_of(member)
            except OSError as error:
                reason = str(error)
            if reason is not None:
                text = "the new code failed to start (%s): %d of the old processes go on"
                _log.error(text, reason, len(self._slots) - slot)
                return
            replaced = self._slots[slot]
            self._place(member, slot)
            if replaced is not None and slot + 1 < len(self._slots):
                # Wait for the old process, so that there is never more than one extra process.
                await replaced.watch.exited_or_spared.wait()
        notice(f"reloaded: serving {', '.join(self.flows)}")

    # --- metrics ---

    async def metrics(self) -> str:
        """Return the metrics of all processes together, as Prometheus text."""
        await asyncio.gather(
            *(self._read_metrics(member) for member in self._members if member.flows.done())
        )
        return self._metrics.text(len(self.pids))

    async def _read_metrics(self, member: _Member) -> None:
        with suppress(ConnectionError, TimeoutError):
            async with asyncio.timeout(_METRICS_WAIT_S):
                await self._note_readings(member, await member.link.request("readings"))

    async def _note_readings(self, member: _Member, readings: list[Any]) -> None:
        if member in self._members:
            self._metrics.note(member, readings)

    async def _read_metrics_regularly(self) -> None:
        while True:
            await asyncio.sleep(_METRICS_EVERY_S)
            await self.metrics()


async def _close_after(distributor: Distributor, delay_s: float) -> None:
    await asyncio.sleep(delay_s)
    await distributor.close_gracefully()


def _pair(ours: ExitStack, theirs: ExitStack) -> tuple[socket.socket, socket.socket]:
    our_end, their_end = socket.socketpair()
    return ours.enter_context(our_end), theirs.enter_context(their_end)


def _ending_of(member: _Member) -> str:
    code = member.process.returncode or 0
    return f"exit code {code}" if code >= 0 else f"signal {-code}"
