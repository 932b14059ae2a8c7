"""The common part of commands that run a server until a signal ends the process.

The first SIGTERM or Ctrl-C starts a drain. After the drain the exit code is 0, or 1 if calls had to
be cancelled. The second signal ends the process at once.
"""

from __future__ import annotations

import asyncio
import logging
import resource
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    nullcontext,
    suppress,
)
from dataclasses import dataclass, fields
from functools import wraps
from typing import TYPE_CHECKING, Any, NoReturn, Protocol, TypeVar, cast

import click

from holon_actors.cli.exits import ExitCode
from holon_actors.cli.interrupts import kill_and_exit, run_interruptible
from holon_actors.cli.options.configuration import config_option, option
from holon_actors.cli.options.params import DURATION, HOST_PORT, debug_option, json_option
from holon_actors.cli.output.writing import json_line
from holon_actors.cli.servers.exit_limit import ExitLimit
from holon_actors.cli.servers.hangup import surviving_hangups
from holon_actors.cli.servers.heartbeat import connect_to_watchdog, heartbeats
from holon_actors.cli.servers.logs import LOG_OPTIONS, notice, server_logging
from holon_actors.cli.servers.traces import TRACE_OPTIONS, exported_traces
from holon_actors.cli.settings import Settings
from holon_actors.serving.lifecycle import STARTING

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem
    from holon_actors.cli.options.dashboard import DashboardOptions

__all__ = [
    "Announcement",
    "Server",
    "ServingOptions",
    "announce",
    "serve",
    "serving_options",
]

F = TypeVar("F", bound=Callable[..., Any])
LAST_GRACE_S = 1.0
# The second is for macOS, which rejects more although it reports no hard limit.
_OPEN_FILES = (1_048_576, 10_240)

_logger = logging.getLogger("holon_actors")


@dataclass(frozen=True, kw_only=True)
class ServingOptions:
    """The values of `serving_options`."""

    health: tuple[str, int] | None = None  # host and port
    log_level: str = "warning"
    log_format: str = "text"
    drain_timeout: float = 30.0
    traces: str | None = None  # the URL of a collector
    trace_sample: float | None = None
    as_json: bool = False
    service: str | None = None  # the name in traces, in place of those of the actor systems
    captures_info: bool = False  # records from INFO up are made, also if stderr does not get them
    dashboard: DashboardOptions | None = None

    @classmethod
    def of(cls, options: Mapping[str, Any]) -> ServingOptions:
        """Pick the values out of all options of a command."""
        values = {name: options[name] for name in SERVING}
        return cls(**values, dashboard=options.get("dashboard"))

    @classmethod
    def taken_from(cls, options: dict[str, Any]) -> ServingOptions:
        """Remove the values from all options of a command."""
        values = {name: options.pop(name) for name in SERVING}
        return cls(**values, dashboard=options.pop("dashboard", None))


_NO_OPTIONS = ("service", "captures_info", "dashboard")
SERVING = tuple(field.name for field in fields(ServingOptions) if field.name not in _NO_OPTIONS)


@dataclass(frozen=True)
class Announcement:
    """What a server prints once it has started: `text`, or `fields` with `--json`."""

    text: str
    fields: dict[str, Any]


class Server(Protocol):
    """The methods of a server that `serve` uses."""

    @property
    def why_not_ready(self) -> str | None: ...

    @property
    def systems(self) -> tuple[ActorSystem, ...]: ...

    def metrics(self) -> str | Awaitable[str]: ...

    async def serve_forever(self) -> NoReturn: ...

    async def drain(self, timeout: float) -> int: ...


def serving_options(function: F) -> F:
    """Add `--health`, `--log-level`, `--log-format`, `--drain-timeout`, `--traces`,
    `--trace-sample` and `--config`. Passed on as the arguments of `ServingOptions`.
    """
    options: tuple[Callable[[F], F], ...] = (
        option(
            "--health",
            type=HOST_PORT,
            metavar="[HOST:]PORT",
            help="Serve /healthz, /readyz and /metrics on this port, without authentication. HOST "
            "defaults to loopback; use 0.0.0.0:PORT for probes from other machines.",
        ),
        *LOG_OPTIONS,
        option(
            "--drain-timeout",
            type=DURATION,
            default="30s",
            show_default=True,
            metavar="DURATION",
            help="Time that work in flight gets to finish after SIGTERM.",
        ),
        *TRACE_OPTIONS,
        config_option,
        json_option,
        debug_option,
    )
    function = _in_server_process(function)
    for add in reversed(options):
        function = add(function)
    return function


def _in_server_process(command: F) -> F:
    """Prepare the process for a server, before the command loads any flow."""

    @wraps(command)
    def prepared(**options: Any) -> None:
        settings = _settings()
        settings.exit_deadline = time.monotonic()
        _raise_open_files_limit()
        connect_to_watchdog()
        with surviving_hangups():
            command(**options)

    return cast("F", prepared)


def _settings() -> Settings:
    return click.get_current_context().ensure_object(Settings)


def _raise_open_files_limit() -> None:
    """Each connection takes a descriptor, and the usual soft limit is 1,024."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for wanted in _OPEN_FILES:
        limit = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
        with suppress(ValueError, OSError):
            if soft != resource.RLIM_INFINITY and soft < limit:
                resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            return


def serve(
    make: Callable[[], AbstractAsyncContextManager[Server]],
    options: ServingOptions,
    describe: Callable[[Any], Announcement | None] | None,
    *,
    uvloop: bool = False,
) -> str | None:
    """Run a server until a signal comes, and exit with the right code. `describe(server)`
    returns what to print once the server has started; a supervised process has none. With
    `uvloop`, that is used if it is installed. Returns the URL that its health endpoints had.
    """
    if options.dashboard is not None:
        options.dashboard.check()
    settings = _settings()
    limit = ExitLimit(settings)

    async def run() -> tuple[int, str | None]:
        try:
            return await _serve(make, options, describe, settings)
        finally:  # the event loop waits for its threads when it closes
            limit.start()

    with server_logging(options):
        try:
            abandoned, health = run_interruptible(
                run(),
                "" if describe is None else "draining",
                _uvloop() if uvloop else None,
                is_supervised=describe is None,
                write=notice,
            )
        finally:
            limit.cancel()
    if abandoned:
        click.get_current_context().exit(ExitCode.FAILED)
    return health


def _uvloop() -> Callable[[], asyncio.AbstractEventLoop] | None:
    try:
        import uvloop  # noqa: PLC0415  # an extra
    except ImportError:
        return None
    return uvloop.new_event_loop


class _Probed:
    """What the health endpoints report. They also respond while the server starts."""

    def __init__(self, made: object) -> None:
        self._made = made  # the server itself, or a context manager that will create it
        self.server: Server | None = None  # once it has started

    def why_not_ready(self) -> str | None:
        if self.server is not None:
            return self.server.why_not_ready
        return getattr(self._made, "why_not_ready", None) or STARTING

    def why_not_alive(self) -> str | None:
        return getattr(self.server, "why_not_alive", None)  # only a supervisor has it

    def metrics(self) -> str | Awaitable[str]:
        return "" if self.server is None else self.server.metrics()


async def _serve(
    make: Callable[[], AbstractAsyncContextManager[Server]],
    options: ServingOptions,
    describe: Callable[[Any], Announcement | None] | None,
    settings: Settings,
) -> tuple[int, str | None]:
    made = make()
    probed = _Probed(made)
    async with (
        _health(probed, options.health) as health,
        exported_traces(options) as record_traces,
        made as server,
        AsyncExitStack() as stack,
    ):
        try:  # the server accepts work from here on
            stack.enter_context(heartbeats())
            record_traces(server.systems)
            dashboard = await stack.enter_async_context(_dashboard(server, options.dashboard))
            probed.server = server
            if describe is not None and (started := describe(server)) is not None:
                if dashboard is not None:
                    text = f"{started.text}\ndashboard at {dashboard}"
                    started = Announcement(text, started.fields | {"dashboard": dashboard})
                announce(started, health, as_json=options.as_json)
            await server.serve_forever()
        except asyncio.CancelledError:
            task = asyncio.current_task()
            assert task is not None
            task.uncancel()  # the signal asks for a drain
        settings.exit_deadline = time.monotonic() + options.drain_timeout
        abandoned = await server.drain(options.drain_timeout)
        if abandoned and server.systems:  # else its processes have logged it
            _logger.warning("calls cancelled at the drain timeout: %d", abandoned)
    await _end_tasks()
    return abandoned, health


def announce(started: Announcement, health: str | None, *, as_json: bool) -> None:
    """Print that a server has started. `health` is the URL of its health endpoints, or None."""
    if as_json:
        click.echo(json_line(started.fields | ({} if health is None else {"health": health})))
        return

    click.echo(started.text)
    if health is not None:
        click.echo(f"health checks and metrics at {health}")


async def _end_tasks() -> None:
    """Exit if there are flows that ignore their cancellation: the event loop would wait for them
    without end.
    """
    left = asyncio.all_tasks() - {asyncio.current_task()}
    for task in left:
        task.cancel()
    if left and (await asyncio.wait(left, timeout=LAST_GRACE_S))[1]:
        _logger.error("a flow is ignoring its cancellation; killing the process")
        kill_and_exit(ExitCode.FAILED)


def _dashboard(
    server: Server, options: DashboardOptions | None
) -> AbstractAsyncContextManager[str | None]:
    if options is None:
        return nullcontext()
    from holon_actors.cli.servers.own_dashboard import own_dashboard  # noqa: PLC0415  # only then

    return own_dashboard(server, options)


@asynccontextmanager
async def _health(probed: _Probed, address: tuple[str, int] | None) -> AsyncIterator[str | None]:
    """Serve the health pages during the block. Yields their URL."""
    if address is None:
        yield None
        return
    from holon_actors.serving.health import HealthServer  # noqa: PLC0415  # slow to import

    host, port = address
    health = HealthServer(
        port,
        host=host,
        why_not_ready=probed.why_not_ready,
        why_not_alive=probed.why_not_alive,
        metrics=probed.metrics,
    )
    health.start()
    try:
        yield health.url
    finally:
        health.close()
