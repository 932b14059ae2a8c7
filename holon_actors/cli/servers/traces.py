"""The traces of a server command."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.options.configuration import option

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem
    from holon_actors.cli.servers.serving import ServingOptions

__all__ = ["TRACE_OPTIONS", "exported_traces"]

TRACE_OPTIONS: tuple[Callable[[Any], Any], ...] = (
    option(
        "--traces",
        metavar="URL",
        help="Send traces to the OTLP collector at this URL, such as http://127.0.0.1:4318.",
    ),
    option(
        "--trace-sample",
        type=click.FloatRange(0, 1),
        default=0.01,
        show_default=True,
        metavar="SHARE",
        help="Fraction of traces to record, from 0 to 1.",
    ),
)


@asynccontextmanager
async def exported_traces(
    systems: Sequence[ActorSystem], options: ServingOptions
) -> AsyncIterator[None]:
    """Send the traces of a server to a collector during the block, if they are wanted."""
    if options.traces is None or not systems:
        yield
        return
    from holon_actors.viz import TraceRecorder  # noqa: PLC0415  # rarely wanted

    recorder = TraceRecorder(
        *systems, sample=options.trace_sample, otlp=options.traces, service=options.service
    )
    recorder.start()
    try:
        yield
    finally:
        await asyncio.to_thread(recorder.stop)
