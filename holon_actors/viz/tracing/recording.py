"""Records the traces of actor systems."""

from __future__ import annotations

import asyncio
import json
import logging
import os
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Protocol, Self

from holon_actors.actors import ActorSystem
from holon_actors.actors.tracing import trace_actors, untrace_actors
from holon_actors.errors import ConfigError
from holon_actors.telemetry.tracer import SpanRecord, Tracer
from holon_actors.viz.tracing import environment
from holon_actors.viz.tracing.otlp import OtlpExporter, configured_exporter, sender_class
from holon_actors.viz.tracing.trace_text import trace_text

KEPT = 100_000
KEPT_IF_EXPORTED = 10_000

_logger = logging.getLogger("holon_actors")


# Traces as files for Perfetto (https://ui.perfetto.dev) and `chrome://tracing`.
#
# Each actor system is a process there. Spans that overlap without being in each other get rows of
# their own, as a row can only show what is nested.


def write_chrome_trace(spans: Iterable[SpanRecord], file: str | os.PathLike[str]) -> None:
    """Write spans to a file."""
    Path(file).write_text(json.dumps(chrome_trace(spans)), encoding="utf-8")


def chrome_trace(spans: Iterable[SpanRecord]) -> dict[str, Any]:
    """Return spans as the content of a file, in JSON form."""
    by_system: dict[str, list[SpanRecord]] = defaultdict(list)
    for span in spans:
        by_system[span.system].append(span)
    events: list[dict[str, Any]] = []
    for process, (system, found) in enumerate(by_system.items(), start=1):
        named = {"name": "process_name", "ph": "M", "pid": process, "args": {"name": system}}
        events += [named, *(_event(span, process, row) for span, row in _rows(found))]
    return {"traceEvents": events, "displayTimeUnit": "ms"}


def _event(span: SpanRecord, process: int, row: int) -> dict[str, Any]:
    ids = {"trace": span.trace_id, "span": span.span_id, "parent": span.parent_id}
    error = {"error": span.error} if span.error else {}
    return {
        "name": span.name,
        "cat": span.kind,
        "ph": "X",  # an event with a duration
        "ts": span.start * 1e6,
        "dur": span.duration * 1e6,
        "pid": process,
        "tid": row,
        "args": {**span.attributes, **error, **ids},
    }


def _rows(spans: list[SpanRecord]) -> Iterator[tuple[SpanRecord, int]]:
    """Yield each span with the first row where it is inside or behind all others."""
    open_ends: list[list[float]] = []  # by row: the ends of the spans around the present time
    for span in sorted(spans, key=lambda span: (span.start, -span.end)):
        rows = (row for row, ends in enumerate(open_ends) if _has_capacity(ends, span))
        row = next(rows, len(open_ends))
        if row == len(open_ends):
            open_ends.append([])
        open_ends[row].append(span.end)
        yield span, row


def _has_capacity(ends: list[float], span: SpanRecord) -> bool:
    while ends and ends[-1] <= span.start:
        ends.pop()
    return not ends or span.end <= ends[-1]


class SpanExporter(Protocol):
    """Receives finished spans. `export` must not block; any thread may call it. Its first error is
    logged, and none reaches the program.
    """

    def export(self, span: SpanRecord) -> None: ...

    def close(self) -> None:
        """Flush the remaining spans. May block for several seconds."""
        ...


def record(
    system: ActorSystem, sampler: environment.Sampler, finished: Callable[[SpanRecord], object]
) -> None:
    """Give the spans of a system to `finished`, until `untrace_actors`."""
    is_off = sampler == environment.Sampler(0.0, follows_callers=False)
    tracer = Tracer(
        system.name,
        sampler.share,
        (lambda span: None) if is_off else finished,  # stored jobs may have decided otherwise
        rng=system.rng,
        clock=system._dispatcher.clock,
        wall=time.time(),
        follows_callers=sampler.follows_callers,
    )
    trace_actors(system, tracer)


class TraceRecorder:
    """Records the traces of one or more actor systems during an `async with` or `with` block.

    A trace has a span for each node of a flow, each durable job, each message in the handler of
    an actor or an entity, and each call to another host. It continues on that host if a recorder
    runs there too. Without a recorder, tracing has no overhead.

    - `sample`: the share of traces that are recorded, from 0 to 1, decided where a trace starts
      (head sampling). By default `OTEL_TRACES_SAMPLER` decides, and without that all are recorded.
    - `otlp`: the URL of a collector, such as "http://127.0.0.1:4318". Needs the extra `viz`.
      Without `otlp`, `exporter` and `file`, spans go to `OTEL_EXPORTER_OTLP_ENDPOINT` if it is set.
    - `service`: the `service.name` that the collector gets; by default `OTEL_SERVICE_NAME`, or the
      name of each system.
    - `exporter`: any other object that receives the spans, see `SpanExporter`.
    - `file`: a file for Perfetto or `chrome://tracing`, written when the recorder stops.

    `spans` holds the last 100,000 spans, or 10,000 with `otlp` or `exporter` and no `file`. Raises
    `ConfigError` and `MissingExtra`.

    An engine has its own actor system unless you give it one.
    `TraceRecorder(system, engine.system)` records both. When the recorder closes, it spends up to
    30 seconds sending the remaining spans. `async with` does that without blocking the event loop.
    An exception of an exporter is logged once, and never fails a handler.
    """

    def __init__(
        self,
        *systems: ActorSystem,
        sample: float | None = None,
        otlp: str | None = None,
        exporter: SpanExporter | None = None,
        file: str | os.PathLike[str] | None = None,
        service: str | None = None,
    ) -> None:
        if not systems or not all(isinstance(system, ActorSystem) for system in systems):
            raise ConfigError("TraceRecorder(system): expected an actor system to record")
        if sample is not None and not 0 <= sample <= 1:
            raise ConfigError(f"TraceRecorder(sample={sample}): expected a number from 0 to 1")
        self._systems = systems
        self._sampler = environment.sampler(1.0) if sample is None else environment.Sampler(sample)
        self._file = file
        is_exported = file is None and (otlp is not None or exporter is not None)
        self._spans: deque[SpanRecord] = deque(maxlen=KEPT_IF_EXPORTED if is_exported else KEPT)
        self._given = [] if exporter is None else [exporter]
        self._exporters: list[SpanExporter] = []  # since the last start
        self._otlp = otlp
        self._service = service
        self._is_recording = self._has_warned = False
        if otlp is not None:
            sender_class()

    @property
    def spans(self) -> tuple[SpanRecord, ...]:
        """The finished spans, in the order in which they finished."""
        return tuple(self._spans)

    def text(self) -> str:
        """Return the traces as text: a tree for each, with a bar that shows when each span ran."""
        return trace_text(self._spans)

    def start(self) -> None:
        """Start recording. Raises `ConfigError` if another recorder is already recording the
        system.
        """
        for system in self._systems:
            if system._tracer is not None:
                raise ConfigError(f"the traces of {system.name} are already being recorded")
        self._exporters = list(self._given)
        if self._otlp is not None:
            self._exporters.append(OtlpExporter(self._otlp, self._service))
        elif not self._given and self._file is None:
            self._exporters += filter(None, [configured_exporter(self._service)])
        self._is_recording = True
        for system in self._systems:
            record(system, self._sampler, self._export if self._exporters else self._spans.append)

    def _export(self, span: SpanRecord) -> None:
        self._spans.append(span)
        for exporter in self._exporters:
            try:
                exporter.export(span)
            except Exception:  # else the handler of the span would fail
                if not self._has_warned:
                    self._has_warned = True
                    _logger.exception("a span exporter failed")

    def stop(self) -> None:
        """Stop recording, flush the remaining spans, and write the file. Does nothing if the
        recorder is not running.
        """
        if self._untrace():
            self._finish()

    def _untrace(self) -> bool:
        """Record no more. Returns whether it did until now."""
        did, self._is_recording = self._is_recording, False
        if did:
            for system in self._systems:
                untrace_actors(system)
        return did

    def _finish(self) -> None:
        with ExitStack() as steps:  # the failure of one leaves no other undone
            for exporter in self._exporters:
                steps.callback(exporter.close)
            if self._file is not None:
                write_chrome_trace(self.spans, self._file)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    async def __aenter__(self) -> Self:
        return self.__enter__()

    async def __aexit__(self, *error: object) -> None:
        if self._untrace() and (self._exporters or self._file is not None):
            await asyncio.to_thread(self._finish)
