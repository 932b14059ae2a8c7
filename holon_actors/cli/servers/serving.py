"""The common part of commands that run a server until a signal ends the process.

The first SIGTERM or Ctrl-C starts a drain. After the drain the exit code is 0, or 1 if calls had to
be cancelled. The second signal ends the process at once. A server whose engine has closed drains
without a signal, and exits with 1.

To *drain* is to accept no new work, and to let the work in flight finish. `serve` runs any
`Server`, and adds what all servers have: logging, traces, health endpoints and a dashboard.

With `--processes`, the server is a *supervisor*: it loads no flow, and starts the *supervised*
processes that do the work (see `process_group.py`).
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    nullcontext,
    suppress,
)
from dataclasses import dataclass, fields
from functools import cached_property, wraps
from typing import TYPE_CHECKING, Any, cast

import click

from holon_actors.cli.exits import ExitCode
from holon_actors.cli.interrupts import kill_and_exit, run_interruptible
from holon_actors.cli.options import params
from holon_actors.cli.options.configuration import config_option, option
from holon_actors.cli.output.log_formats import log_fields, log_line
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.cli.servers.hangup import surviving_hangups
from holon_actors.cli.servers.heartbeat import connect_to_watchdog, heartbeats
from holon_actors.cli.servers.interface import Announcement, Server
from holon_actors.cli.servers.logs import LOG_OPTIONS, notice, server_logging
from holon_actors.cli.servers.open_files import raise_open_files_limit
from holon_actors.cli.settings import Settings
from holon_actors.interprocess.pinned_sources import keeping_sources
from holon_actors.interprocess.processes import flush_output
from holon_actors.serving.lifecycle import STARTING, FatalError

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem
    from holon_actors.cli.options.dashboard import DashboardOptions
    from holon_actors.serving.health import HealthServer
    from holon_actors.viz.tracing.environment import Sampler
    from holon_actors.viz.tracing.otlp import OtlpExporter


_SILENT_S = 1.0  # how long `ExitLimit` waits before it names the threads
_GRACE_MIN_S = 5.0  # the least time that threads get, even if the drain has used up its timeout
_CHECK_S = 0.1  # how often `ExitLimit` looks at the threads

# The share of traces that `--traces` records by default. A collector that is set in the environment
# gets all traces, as is standard in OpenTelemetry.
_SAMPLE = 0.01

TRACE_OPTIONS: tuple[Callable[[Any], Any], ...] = (
    option(
        "--traces",
        metavar="URL",
        help="Send traces to the OTLP collector at this URL, such as http://127.0.0.1:4318.  "
        "[default: OTEL_EXPORTER_OTLP_ENDPOINT]",
    ),
    option(
        "--trace-sample",
        type=click.FloatRange(0, 1),
        metavar="SHARE",
        help="Fraction of traces to record, from 0 to 1.  [default: by OTEL_TRACES_SAMPLER, or "
        f"else {_SAMPLE} with --traces]",
    ),
)

LAST_GRACE_S = 1.0  # how long cancelled tasks get to end, after the drain

_logger = logging.getLogger("holon_actors")


class ExitLimit:
    """Exits the process if threads still run at the `exit_deadline` of the settings.

    Without this, a thread could keep a stopped server alive forever: Python waits for all threads
    that are not daemons, and asyncio for those of `asyncio.to_thread`.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._cancelled = threading.Event()
        self._thread: threading.Thread | None = None

    def start(self, code: int = ExitCode.FAILED) -> None:
        """Start to wait. `code` is the exit code if the deadline is reached."""
        deadline = max(self._settings.exit_deadline or 0.0, time.monotonic() + _GRACE_MIN_S)
        thread = threading.Thread(
            target=self._run, args=[deadline, code], name="holon-exit-limit", daemon=True
        )
        with suppress(RuntimeError):  # At a limit of threads, the exit goes on without a deadline.
            thread.start()
            self._thread = thread

    def cancel(self) -> None:
        """Stop waiting."""
        self._cancelled.set()
        if self._thread is not None:
            self._thread.join()

    def _run(self, deadline: float, code: int) -> None:
        if self._cancelled.wait(_SILENT_S):
            return
        names = _awaited_threads()
        if not names:
            return
        left_s = deadline - time.monotonic()
        self._write(logging.WARNING, f"waiting up to {left_s:.0f} s for these threads: {names}")
        while not self._cancelled.wait(_CHECK_S) and (names := _awaited_threads()):
            if time.monotonic() >= deadline:
                self._write(logging.ERROR, f"exiting, although these threads still run: {names}")
                flush_output()
                kill_and_exit(code)

    def _write(self, level: int, text: str) -> None:
        """Write to stderr directly, as the log of the command may be closed."""
        if self._settings.json_log:
            text = log_line(level, text)
        with suppress(OSError, ValueError):
            sys.stderr.write(f"{text}\n")
            sys.stderr.flush()


def _awaited_threads() -> str:
    """Return the names of the threads for which Python would wait at the exit, or ""."""
    threads = (thread for thread in threading.enumerate() if thread is not threading.main_thread())
    return ", ".join(repr(thread.name) for thread in threads if not thread.daemon)


@asynccontextmanager
async def exported_traces(
    options: ServingOptions,
) -> AsyncIterator[Callable[[Sequence[ActorSystem]], None]]:
    """Send the traces of a server to a collector during the block, if one is configured.

    Start the server within the block, and then pass its actor systems to the function that this
    yields. The systems of its engines are recorded from the moment they start.
    """
    if options.traces is None and not any(name.startswith("OTEL_") for name in os.environ):
        yield lambda systems: None
        return
    from holon_actors.runtime.monitoring.flow_spans import system_recorder  # noqa: PLC0415  # slow to import

    traces = _ServerTraces(options)
    token = system_recorder.set(traces.add)
    try:
        yield traces.add_last
    finally:
        system_recorder.reset(token)
        await traces.close()


class _ServerTraces:
    """Sends the spans of a server's actor systems to the collector, and keeps none in memory. A
    supervisor has no systems, and so starts no exporter.
    """

    def __init__(self, options: ServingOptions) -> None:
        self._options = options
        self._systems: list[ActorSystem] = []
        # Once the server has started, no system is added: engines that flows start are not its own.
        self._is_complete = False

    def add(self, system: ActorSystem) -> None:
        from holon_actors.viz.tracing.recording import record  # noqa: PLC0415  # keeps startup fast

        if not self._is_complete and system._tracer is None and self._exporter is not None:
            record(system, self._sampler, self._exporter.export)
            self._systems.append(system)

    def add_last(self, systems: Sequence[ActorSystem]) -> None:
        """Record the systems of the server that has started, and no further systems after them."""
        for system in systems:
            self.add(system)
        self._is_complete = True

    async def close(self) -> None:
        from holon_actors.actors.tracing import untrace_actors  # noqa: PLC0415  # keeps startup fast

        self._is_complete = True
        for system in self._systems:
            untrace_actors(system)
        if self._systems and self._exporter is not None:
            await asyncio.to_thread(self._exporter.close)

    @cached_property
    def _exporter(self) -> OtlpExporter | None:
        from holon_actors.viz.tracing import otlp  # noqa: PLC0415  # keeps startup fast

        default_service = self._options.service
        service = default_service if _has_name_option() else None
        if self._options.traces is None:
            return otlp.configured_exporter(service, default_service)
        return otlp.OtlpExporter(self._options.traces, service, default_service)

    @cached_property
    def _sampler(self) -> Sampler:
        from holon_actors.viz.tracing import environment  # noqa: PLC0415  # keeps startup fast

        if self._options.trace_sample is not None:
            return environment.Sampler(self._options.trace_sample)
        return environment.sampler(1.0 if self._options.traces is None else _SAMPLE)


def _has_name_option() -> bool:
    """Return whether the command was given `--name`. Otherwise the name is that of its file."""
    context = click.get_current_context(silent=True)
    return context is not None and context.params.get("name") is not None


@dataclass(frozen=True, kw_only=True)
class ServingOptions:
    """The values of `serving_options`."""

    health: tuple[str, int] | None = None  # host and port
    health_is_optional: bool = False  # go on without the health port if it is taken
    log_level: str = "warning"
    log_format: str = "text"
    drain_timeout: float = 30.0
    traces: str | None = None  # the URL of a collector
    trace_sample: float | None = None
    as_json: bool = False
    service: str | None = None  # replaces the names of the actor systems in traces
    captures_info: bool = False  # create INFO records, even if stderr does not show them
    dashboard: DashboardOptions | None = None
    server_logs_cut_off: bool = False  # the server itself warns of the work that its drain cuts off

    @classmethod
    def of(cls, options: Mapping[str, Any]) -> ServingOptions:
        """Pick the values out of all options of a command."""
        values = {name: options[name] for name in SERVING}
        return cls(**values, dashboard=options.get("dashboard"))


# The fields of `ServingOptions` that `serving_options` does not fill. `SERVING` has the others.
_NOT_FROM_OPTIONS = (
    "health_is_optional",
    "service",
    "captures_info",
    "dashboard",
    "server_logs_cut_off",
)
SERVING = tuple(
    field.name for field in fields(ServingOptions) if field.name not in _NOT_FROM_OPTIONS
)


def serving_options[F: Callable[..., Any]](function: F) -> F:
    """Add `--health`, `--log-level`, `--log-format`, `--drain-timeout`, `--traces`,
    `--trace-sample` and `--config`. Passed on as the arguments of `ServingOptions`.
    """
    options: tuple[Callable[[F], F], ...] = (
        option(
            "--health",
            type=params.HOST_PORT,
            metavar="[HOST:]PORT",
            help="Serve /healthz, /readyz and /metrics on this port, without authentication. HOST "
            "defaults to loopback; use 0.0.0.0:PORT for probes from other machines.",
        ),
        *LOG_OPTIONS,
        option(
            "--drain-timeout",
            type=params.DURATION,
            default="30s",
            show_default=True,
            help="Time that work in flight gets to finish after SIGTERM.",
        ),
        *TRACE_OPTIONS,
        config_option,
        params.json_option,
        params.debug_option,
    )
    function = _in_server_process(function)
    return params.add_options(options, function)


def _in_server_process[F: Callable[..., Any]](command: F) -> F:
    """Prepare the process for a server, before the command loads any flow."""

    @wraps(command)
    def prepared(**options: Any) -> None:
        settings = _settings()
        # `main` limits the wait for threads at the exit only if there is a deadline, so set one
        # now. A drain later moves it to the end of the drain timeout.
        settings.exit_deadline = time.monotonic()
        raise_open_files_limit()
        connect_to_watchdog()
        with surviving_hangups():
            command(**options)

    return cast("F", prepared)


def _settings() -> Settings:
    return click.get_current_context().ensure_object(Settings)


def serve(
    make: Callable[[], AbstractAsyncContextManager[Server]],
    options: ServingOptions,
    describe: Callable[[Any], Announcement | None] | None,
    *,
    uvloop: bool = False,
) -> str | None:
    """Run the server that `make` returns until a signal comes, and exit with the right code.

    `describe(server)` returns what to print once the server has started. It is None in a supervised
    process, which prints nothing. `uvloop` selects that event loop, if it is installed. Returns the
    URL that the health endpoints had, or None.
    """
    if options.dashboard is not None:
        options.dashboard.check()
    settings = _settings()
    limit = ExitLimit(settings)

    async def run() -> tuple[int, str | None]:
        try:
            return await _serve(make, options, describe, settings)
        finally:
            # Start the limit now, because the event loop waits for its threads when it closes.
            limit.start()

    is_supervised = describe is None
    signal_notice = "" if is_supervised else "draining"
    with server_logging(options), keeping_sources():
        try:
            abandoned, health = run_interruptible(
                run(),
                signal_notice,
                _uvloop() if uvloop else None,
                is_supervised=is_supervised,
                write=notice,
            )
        finally:
            limit.cancel()
    if abandoned:
        click.get_current_context().exit(ExitCode.FAILED)
    return health


def _uvloop() -> Callable[[], asyncio.AbstractEventLoop] | None:
    try:
        import uvloop  # noqa: PLC0415  # an optional dependency
    except ImportError:
        return None
    return uvloop.new_event_loop


class _HealthState:
    """What the health endpoints report. They also respond while the server starts."""

    def __init__(self, starting: object) -> None:
        self._starting = starting  # the server itself, or a context manager that will create it
        self.server: Server | None = None  # set once the server has started

    def why_not_ready(self) -> str | None:
        if self.server is not None:
            return self.server.why_not_ready
        return getattr(self._starting, "why_not_ready", None) or STARTING

    def why_not_alive(self) -> str | None:
        why_blocked = getattr(self.server, "why_not_alive", None)  # only a supervisor has it
        return _fatal_error_of(self.server).reason or why_blocked

    def metrics(self) -> str | Awaitable[str]:
        return "" if self.server is None else self.server.metrics()


def _fatal_error_of(server: Server | None) -> FatalError:
    """Return the holder of a server's fatal error. That of a supervisor stays empty."""
    return getattr(server, "_fatal", None) or FatalError()


async def _serve(
    make: Callable[[], AbstractAsyncContextManager[Server]],
    options: ServingOptions,
    describe: Callable[[Any], Announcement | None] | None,
    settings: Settings,
) -> tuple[int, str | None]:
    """Serve and drain. Returns the number of cancelled calls, and the health URL or None."""
    task = asyncio.current_task()
    assert task is not None
    starting = make()
    health_state = _HealthState(starting)
    async with (
        _health(health_state, options) as health,
        exported_traces(options) as record_traces,
        starting as server,
        AsyncExitStack() as stack,
    ):
        fatal = _fatal_error_of(server)
        try:  # the server accepts work from here on
            stack.enter_context(heartbeats())
            record_traces(server.systems)
            dashboard = await stack.enter_async_context(_dashboard(server, options.dashboard))
            health_state.server = server
            started = None if describe is None else describe(server)
            if started is not None:
                if dashboard is not None:
                    text = f"{started.text}\ndashboard at {dashboard}"
                    started = Announcement(text, started.fields | {"dashboard": dashboard})
                announce(started, health, options)
            if fatal.error is None:
                with fatal.notifying(lambda _: task.cancel()):
                    await server.serve_forever()
        except asyncio.CancelledError:
            task.uncancel()  # a signal or a fatal error asks for a drain
        settings.exit_deadline = time.monotonic() + options.drain_timeout
        abandoned = await server.drain(options.drain_timeout)
        # A supervisor has no systems, and its processes have logged their own cancelled calls.
        if abandoned and server.systems and not options.server_logs_cut_off:
            _logger.warning("calls cancelled at the drain timeout: %d", abandoned)
    await _end_tasks()
    if fatal.error is not None:
        raise fatal.error
    return abandoned, health


def announce(started: Announcement, health: str | None, options: ServingOptions) -> None:
    """Print that a server has started. `health` is the URL of its health endpoints, or None."""
    if options.as_json:
        fields = dict(started.fields)
        if health is not None:
            fields["health"] = health
        # A container's log has both streams, so this line also has the fields of a log record.
        if options.log_format == "json":
            fields |= log_fields(logging.INFO, started.text)
        click.echo(json_line(fields))
        return

    # A log on a full disk must not keep a server from serving. With `--json` that is an error,
    # because another program waits for the line.
    try:
        click.echo(started.text)
        if health is not None:
            click.echo(f"health checks and metrics at {health}")
    except OSError as error:
        _logger.warning("cannot print that the server has started: %s", error)


async def _end_tasks() -> None:
    """Cancel the remaining tasks, and kill the process if one ignores its cancellation.

    The event loop would otherwise wait for that task forever.
    """
    remaining = asyncio.all_tasks() - {asyncio.current_task()}
    if not remaining:
        return
    for task in remaining:
        task.cancel()
    _, still_running = await asyncio.wait(remaining, timeout=LAST_GRACE_S)
    if still_running:
        _logger.error("a flow is ignoring its cancellation; killing the process")
        kill_and_exit(ExitCode.FAILED)


def _dashboard(
    server: Server, options: DashboardOptions | None
) -> AbstractAsyncContextManager[str | None]:
    if options is None:
        return nullcontext()
    from holon_actors.cli.servers.own_dashboard import own_dashboard  # noqa: PLC0415  # keeps startup fast

    return own_dashboard(server, options)


@asynccontextmanager
async def _health(health_state: _HealthState, options: ServingOptions) -> AsyncIterator[str | None]:
    """Serve the health pages during the block. Yields their URL, or None if there are none."""
    health = _bind_health_port(health_state, options)
    if health is None:
        yield None
        return
    health.start()
    try:
        yield health.url
    finally:
        health.close()


def _bind_health_port(health_state: _HealthState, options: ServingOptions) -> HealthServer | None:
    if options.health is None:
        return None
    from holon_transports.errors import EndpointInUse  # noqa: PLC0415  # keeps startup fast

    from holon_actors.serving.health import HealthServer  # noqa: PLC0415  # slow to import

    host, port = options.health
    try:
        return HealthServer(
            port,
            host=host,
            why_not_ready=health_state.why_not_ready,
            why_not_alive=health_state.why_not_alive,
            metrics=health_state.metrics,
        )
    except EndpointInUse as error:
        if not options.health_is_optional:
            reason = f"{error.reason} (the port of --health or HOLON_HEALTH)"
            raise EndpointInUse(error.endpoint, reason) from error
        _logger.warning("continuing without the health port of HOLON_HEALTH: %s", error)
        return None
