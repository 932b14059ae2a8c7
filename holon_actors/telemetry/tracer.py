"""Records spans: what a part of a program did within a trace, and how long it took.

A *trace* is all the work that one request or message causes, and a *span* is one piece of that
work. An actor system with tracing on has a `Tracer`, and otherwise None. Code that makes spans gets
the tracer from its system, and reads in `current_trace` to which trace it belongs.

Whether a trace is recorded is decided where it starts. Everything that the trace causes is then
recorded too, also on other hosts, which receive the decision with the trace's context.
"""

import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Literal, TypeAlias

from holon_actors.telemetry.application_spans import (
    has_tracer_provider,
    innermost_span,
    restore_span,
    show_span,
)
from holon_actors.trace_context import TraceContext, current_trace
from holon_actors.util.random_source import RandomSource
from holon_actors.util.values.secret_errors import without_secrets
from holon_actors.util.wire_names import wire_named

Attributes: TypeAlias = Mapping[str, str | int | float]
# "node" is a run of one part of a flow, and "message" an actor's handling of a message. "served" is
# a call that came in, and "call" one that went out. "job" is a durable job.
SpanKind: TypeAlias = Literal["node", "message", "served", "call", "job"]

# If only a sample of traces is recorded, these limit the recorded messages of one second, in total
# and for one trace. Further messages are handled without a trace.
MESSAGES_MAX = 2_000
MESSAGES_PER_TRACE = 500
_NONE: Attributes = MappingProxyType({})
_PAUSE = 10_000  # how many messages are skipped before the next trace, once the limit is reached
# The most messages that an actor handles in a row, which is called a *turn*.
_TURN = 64


@wire_named("holon_actors.tracer.SpanRecord")
# The class is not frozen, because a frozen one takes longer to create for each span.
@dataclass(slots=True)
class SpanRecord:
    """A finished span. Times are seconds since the Unix epoch."""

    trace_id: str
    span_id: str
    parent_id: str  # "" at the start of a trace
    name: str
    kind: SpanKind
    system: str  # the name of the actor system
    start: float
    end: float
    error: str = ""
    attributes: Attributes = field(default_factory=dict)
    links: tuple[tuple[str, str], ...] = ()  # trace id and span id of causes in other traces

    @property
    def duration(self) -> float:
        """The seconds from the start to the end."""
        return self.end - self.start


class Tracer:
    """Decides which traces are recorded, and gives spans that have ended to `finished`. That may be
    called on any thread, and must not block.

    `sample` is the share of traces to record, from 0 to 1. `clock` returns seconds, and `wall`
    is the time of day, in seconds since 1970. Without `follows_callers`, the decision of a caller
    is replaced by one that depends on the id of the trace.
    """

    __slots__ = (
        "_messages",
        "_origin_s",
        "_period_ends",
        "_recorded",
        "_scale",
        "clock",
        "finished",
        "follows_callers",
        "labels",
        "left",
        "rng",
        "sample",
        "sender_span",
        "system",
    )

    def __init__(
        self,
        system: str,
        sample: float,
        finished: Callable[[SpanRecord], object],
        *,
        rng: RandomSource,
        clock: Callable[[], float],
        wall: float,
        follows_callers: bool = True,
    ) -> None:
        self.follows_callers = follows_callers
        self.system = system
        self.sample = sample
        self.finished = finished
        self.rng = rng
        self.clock = clock
        # Returns the span in which a message is sent. Asking OpenTelemetry takes longer than a
        # `tell`, so that is done only if the application records spans of its own.
        self.sender_span: Callable[[], TraceContext | None] = current_trace.get
        if has_tracer_provider():
            self.sender_span = innermost_span
        # Name and attributes of the spans of messages, by actor and class of the message.
        self.labels: dict[tuple[int, type], tuple[str, Attributes]] = {}
        self._origin_s = wall - clock()  # added to a time of `clock`, this gives the time of day
        self._period_ends = 0.0  # the end of the current second
        self._recorded = 0  # the messages that were to be recorded in this second
        self._messages: dict[str, int] = {}  # the same, by the id of the trace
        # How many messages are left until the next one that starts a trace. Actors count them a
        # turn at a time, so this may fall below 0, and the next gap is then that much shorter.
        self.left: float = math.inf if sample <= 0 else 0
        # The factor with which `begin` turns a random number into the gap between two traces. The
        # gaps have a geometric distribution.
        self._scale = 0.0 if not 0 < sample < 1 else 1 / math.log(1 - sample)

    def begin(self) -> TraceContext | None:
        """Return the first span of a new trace, or None if this second's limit is reached.

        This also draws how many messages pass until the next trace starts. That has the same effect
        as a random decision for each message.
        """
        if self.sample >= 1:
            return TraceContext.begin(self.rng)
        if not self._has_capacity():
            self.left = _PAUSE
            return None
        # `random` may return 0, but not 1.
        gap = int(math.log(1.0 - self.rng.random()) * self._scale)
        self.left = max(-_TURN, self.left) + gap
        return TraceContext.begin(self.rng)

    def admits(self, trace: TraceContext) -> bool:
        """Return whether to record another message of a trace. Actors that reply to each other for
        ever would make a trace without end, and to record a message takes longer than to handle it.
        """
        if self.sample >= 1:
            return True
        if not self._has_capacity():
            return False
        count = self._messages[trace.trace_id] = self._messages.get(trace.trace_id, 0) + 1
        return count <= MESSAGES_PER_TRACE

    def _has_capacity(self) -> bool:
        """Count one more message, and return whether this second is still within `MESSAGES_MAX`."""
        now = self.clock()
        if now >= self._period_ends:
            self._period_ends = now + 1.0
            self._recorded = 0
            self._messages.clear()
        self._recorded += 1
        return self._recorded <= MESSAGES_MAX

    def draw(self) -> TraceContext:
        """Return a new trace, which is recorded or not."""
        started = TraceContext.begin(self.rng)
        started.sampled = self._is_in_sample(started.trace_id)
        return started

    def join(self, caller: TraceContext) -> TraceContext:
        """Return the span of a call that has come in with a trace."""
        span = caller.child(self.rng)
        if not self.follows_callers:
            span.sampled = self._is_in_sample(span.trace_id)
        return span

    def _is_in_sample(self, trace_id: str) -> bool:
        """Decide as the ratio sampler of OpenTelemetry's SDK does, so that services agree."""
        return int(trace_id[16:], 16) < self.sample * 2**64

    def record(
        self,
        context: TraceContext,
        parent_id: str,
        name: str,
        kind: SpanKind,
        began: float,
        error: BaseException | str | None = None,
        attributes: Attributes = _NONE,
        ended: float | None = None,
        links: tuple[tuple[str, str], ...] = (),
    ) -> None:
        """Record the span `context`, which ends now or at `ended`. Times are those of `clock`."""
        if isinstance(error, BaseException):
            error = error_line(error)
        end = self.clock() if ended is None else ended
        origin_s = self._origin_s
        self.finished(
            SpanRecord(
                context.trace_id,
                context.span_id,
                parent_id,
                name,
                kind,
                self.system,
                origin_s + began,
                origin_s + end,
                error or "",
                attributes,
                links,
            )
        )


def sender_span(tracer: Tracer | None) -> TraceContext | None:
    """Return the span in which the running code sends a message of a system with this tracer."""
    return current_trace.get() if tracer is None else tracer.sender_span()


def error_line(error: BaseException) -> str:
    """Return the class and the text of an error."""
    try:
        return f"{type(error).__name__}: {without_secrets(error)}"
    except Exception:  # noqa: BLE001  # the user's `__str__` may raise anything
        return type(error).__name__


# For code that has no actor system at hand, such as a client of HTTP in a flow.
current_tracer: ContextVar[Tracer | None] = ContextVar("holon_tracer", default=None)


def hop(name: str, attributes: Attributes = _NONE) -> AbstractContextManager[object]:
    """Record a call to another host during the block. `current_trace` then is what to send along.
    Outside of a trace that is recorded here this does nothing.
    """
    tracer = current_tracer.get()
    parent = None if tracer is None else innermost_span()
    if parent is None or tracer is None or not parent.sampled:
        return _NO_HOP
    return _hop(name, attributes, parent, tracer)


_NO_HOP = nullcontext()


@contextmanager
def _hop(name: str, attributes: Attributes, parent: TraceContext, tracer: Tracer) -> Iterator[None]:
    span = parent.child(tracer.rng)
    token = current_trace.set(span)
    previous_span = show_span(span)
    started = tracer.clock()
    error: BaseException | None = None
    try:
        yield
    except BaseException as raised:
        error = raised
        raise
    finally:
        current_trace.reset(token)
        restore_span(previous_span)
        tracer.record(span, parent.span_id, name, "call", started, error, attributes)
