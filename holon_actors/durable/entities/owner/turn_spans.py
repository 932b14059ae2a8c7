"""The spans of the turns of entities. Nothing here is called while no traces are recorded.

A *turn* is an entity's handling of one message, which is committed as a whole or not at all.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextvars import copy_context
from typing import Any

from holon_actors.durable.entities.message_spans import MessageSpan
from holon_actors.durable.entities.owner.turns import Handled, TurnOutcome, Turns
from holon_actors.telemetry.application_spans import show_span
from holon_actors.telemetry.tracer import current_tracer
from holon_actors.trace_context import current_trace


class TurnSpan(MessageSpan):
    """The span of one turn."""

    def handle(
        self, turns: Turns, load: Callable[[], Any], sender: Any
    ) -> TurnOutcome | Awaitable[TurnOutcome]:
        """Call `Turns.handle` within the span."""

        def load_and_name() -> Any:
            message = load()
            self.name_message(message)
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
