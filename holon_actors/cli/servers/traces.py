"""The traces of a server command."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import cached_property
from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.options.configuration import option

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem
    from holon_actors.cli.servers.serving import ServingOptions
    from holon_actors.viz.tracing.environment import Sampler
    from holon_actors.viz.tracing.otlp import OtlpExporter

__all__ = ["TRACE_OPTIONS", "exported_traces"]

_SAMPLE = 0.01  # with `--traces`; a collector of the environment gets all traces, as is standard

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


@asynccontextmanager
async def exported_traces(
    options: ServingOptions,
) -> AsyncIterator[Callable[[Sequence[ActorSystem]], None]]:
    """Send the traces of a server to a collector during the block, if they are wanted.

    Start the server within the block, and then pass its systems to the function that this yields.
    Those of its engines are recorded from their start.
    """
    if options.traces is None and not any(name.startswith("OTEL_") for name in os.environ):
        yield lambda systems: None
        return
    from holon_actors.runtime.flow_spans import system_recorder  # noqa: PLC0415  # slow to import

    traces = _ServerTraces(options)
    token = system_recorder.set(traces.add)
    try:
        yield traces.add_last
    finally:
        system_recorder.reset(token)
        await traces.close()


class _ServerTraces:
    """Exports spans, and keeps none. A supervisor has no systems, and so starts no exporter."""

    def __init__(self, options: ServingOptions) -> None:
        self._options = options
        self._systems: list[ActorSystem] = []
        self._is_complete = False  # engines that flows start are no part of the server

    def add(self, system: ActorSystem) -> None:
        from holon_actors.viz.tracing.recording import record  # noqa: PLC0415  # rarely wanted

        if not self._is_complete and system._tracer is None and self._exporter is not None:
            record(system, self._sampler, self._exporter.export)
            self._systems.append(system)

    def add_last(self, systems: Sequence[ActorSystem]) -> None:
        for system in systems:
            self.add(system)
        self._is_complete = True

    async def close(self) -> None:
        from holon_actors.actors.tracing import untrace_actors  # noqa: PLC0415  # rarely wanted

        self._is_complete = True
        for system in self._systems:
            untrace_actors(system)
        if self._systems and self._exporter is not None:
            await asyncio.to_thread(self._exporter.close)

    @cached_property
    def _exporter(self) -> OtlpExporter | None:
        from holon_actors.viz.tracing import otlp  # noqa: PLC0415  # rarely wanted

        default_service = self._options.service
        service = default_service if _has_name_option() else None
        if self._options.traces is None:
            return otlp.configured_exporter(service, default_service)
        return otlp.OtlpExporter(self._options.traces, service, default_service)

    @cached_property
    def _sampler(self) -> Sampler:
        from holon_actors.viz.tracing import environment  # noqa: PLC0415  # rarely wanted

        if self._options.trace_sample is not None:
            return environment.Sampler(self._options.trace_sample)
        return environment.sampler(1.0 if self._options.traces is None else _SAMPLE)


def _has_name_option() -> bool:
    """Return whether the command was given `--name`. Otherwise the name is that of its file."""
    context = click.get_current_context(silent=True)
    return context is not None and context.params.get("name") is not None
