"""The spans of the turns of entities. Nothing here is called while no traces are recorded.

A *turn* is an entity's handling of one message, which is committed as a whole or not at all.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextvars import copy_context
from typing import Any, Literal

from holon_actors.durable.entities.owner.turns import Handled, TurnOutcome, Turns
from holon_actors.durable.rows import Name
from holon_actors.telemetry.application_spans import (
    show_span,
)
from holon_actors.telemetry.tracer import Tracer, current_tracer
from holon_actors.trace_context import TraceContext, current_trace

Delivery = Literal["ask", "message", "reminder"]


class TurnSpan:
    """The span of one turn, in the trace of its message. A reminder may fire for years, so each
    firing starts a new trace, which links to the turn that has set the reminder.
    """

    def __init__(
        self, tracer: Tracer, entity: Name, delivery: Delivery, trace: list[str] | None
    ) -> None:
        self._tracer = tracer
        self._entity = entity
        self._delivery = delivery
        # The name of the message's class is appended once the message is decoded.
        self._name = entity.type
        self._started_at = tracer.clock()
        self._parent_id = ""
        self._links: tuple[tuple[str, str], ...] = ()
        cause = TraceContext._of_parts(trace)
        if cause is None or delivery == "reminder":
            self._context = tracer.draw()
            if cause is not None and cause.sampled:
                self._links = ((cause.trace_id, cause.span_id),)
        else:
            self._context = cause.child(tracer.rng)
            self._context.sampled = cause.sampled and tracer.admits(cause)
            self._parent_id = cause.span_id

    def handle(
        self, turns: Turns, load: Callable[[], Any], sender: Any
    ) -> TurnOutcome | Awaitable[TurnOutcome]:
        """Call `Turns.handle` within the span."""

        def load_and_name() -> Any:
            message = load()
            self._name = f"{self._entity.type} {type(message).__name__}"
            return message

        context = copy_context()
        context.run(current_trace.set, self._context)
        context.run(show_span, self._context)
        context.run(current_tracer.set, self._tracer)
        has_caller = self._delivery == "ask"
        outcome = context.run(turns.handle, load_and_name, sender, has_caller=has_caller)
        return self._finish(outcome) if isinstance(outcome, TurnOutcome) else self._wait(outcome)

    async def _wait(self, handler: Awaitable[TurnOutcome]) -> TurnOutcome:
        try:
            outcome = await handler
        except BaseException:
            # The handler is cancelled because the entity is lost.
            self._record("cancelled")
            raise
        return self._finish(outcome)

    def _finish(self, outcome: TurnOutcome) -> TurnOutcome:
        if isinstance(outcome, Handled):
            outcome.effects.trace = self._context._parts()
            self._record(None)
        else:
            self._record(outcome)
        return outcome

    def _record(self, error: Exception | str | None) -> None:
        if not self._context.sampled:
            return
        entity = self._entity
        attributes = {"entity": entity.type, "key": entity.key, "delivery": self._delivery}
        self._tracer.record(
            self._context,
            self._parent_id,
            self._name,
            "message",
            self._started_at,
            error,
            attributes,
            links=self._links,
        )
