"""Runs quick flows on several messages in one execution.

The engine's work for an execution takes longer than such a flow, and a batch shares it. Each input
is still checked as if it had come alone, and an error belongs to its message.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from holon_actors.flows.stages import is_durable
from holon_actors.integrations.consuming.disposition import without_blame
from holon_actors.integrations.consuming.settings import CALL_HEADERS, ConsumerSettings
from holon_actors.integrations.consuming.source import Message
from holon_actors.serving import Answer, Batch, Call, Code, FlowServer, Part
from holon_actors.serving.call import answer_to_error
from holon_actors.trace_context import TraceContext

SIZE_MAX = 32  # as many as a slow one may hold up
QUICK_S = 0.002  # for a whole batch: others wait meanwhile
CHEAP_S = 0.0001  # for one message

Answers = Sequence[tuple[Message, Answer]]
Pairs = Sequence[tuple[Message, Any]]  # messages with their inputs


class _Stopwatch:
    """A clock that remembers when it was first and last read: a batch reads it as it runs."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self.first: float | None = None
        self.last = 0.0

    def __call__(self) -> float:
        self.last = self._clock()
        if self.first is None:
            self.first = self.last
        return self.last


class Batches:
    """Starts messages together. `on_results` is called with the results of those that have ended,
    and `again` with those that have to restart.
    """

    def __init__(
        self,
        server: FlowServer,
        settings: ConsumerSettings,
        clock: Callable[[], float],
        on_results: Callable[[Answers], None],
        again: Callable[[Pairs], None],
    ) -> None:
        self._server = server
        self._settings = settings
        self._clock = clock
        self._on_results = on_results
        self._again = again
        # Async flows mostly wait, and do that side by side.
        flow = settings.flow
        self._suits_flow = not (
            flow.is_async or flow.meta.at_most_once or is_durable(flow) or server.retries
        )
        self.size = 1  # as many messages as the flow does quickly
        self.is_cheap = False  # the flow has last taken less time than an execution does

    def takes(self, message: Message) -> bool:
        """Return whether a message may run together with others."""
        is_new = message.may_batch and message.attempts <= 1
        return self._suits_flow and is_new and CALL_HEADERS.isdisjoint(message.headers)

    def start(self, pairs: Pairs) -> asyncio.Future[Any] | None:
        """Run the flow on messages, one after the other. Returns what can be cancelled."""
        watch = _Stopwatch(self._clock)
        batch = Batch([value for _, value in pairs], watch)
        batch.origins = [message.call_origin() for message, _ in pairs]
        call = Call(
            flow=self._settings.name,
            input=batch,
            priority=self._settings.priority,
            each=True,
            on_span=partial(_note_span, pairs),
        )
        return self._server.begin(call, partial(self._ended, pairs, call, watch, self._clock()))

    def _ended(
        self, pairs: Pairs, call: Call, watch: _Stopwatch, started: float, answer: Answer
    ) -> None:
        part, batch = answer.value, call.input
        if not isinstance(part, Part):
            batch.stopped = True  # a thread goes on to its next message otherwise
            if batch.begun:
                pairs[min(batch.begun, len(pairs)) - 1][0].note_failure(call)
            self._failed(pairs, batch, without_blame(call, answer))
            return
        results, error = part.results, part.error
        done = len(results) + (error is not None)
        # Another process has a clock of its own.
        took_s = self._clock() - started if watch.first is None else watch.last - watch.first
        # A worker process that is killed would lose the results of messages that have finished.
        if watch.first is None or (error is None and done < len(pairs)):  # or the time was over
            self.size = 1
        elif took_s > QUICK_S:
            self.size = max(1, self.size // 2)
        elif done == self.size:
            self.size = min(SIZE_MAX, 2 * self.size)
        self.is_cheap = self.size > 1 and took_s < CHEAP_S * done
        # The metrics count each message, and the server has seen one call.
        self._server.statistics[self._settings.name].count(Code.OK, took_s / done, done - 1)
        answers = [
            (message, Answer(Code.OK, result))
            for (message, _), result in zip(pairs, results, strict=False)
        ]
        if error is not None:
            answers.append(
                (pairs[done - 1][0], answer_to_error(error, self._settings.flow.meta.name))
            )
        self._on_results(answers)
        self._start_soon(pairs[done:])

    def _failed(self, pairs: Pairs, batch: Batch, answer: Answer) -> None:
        """Handle a batch that was rejected or interrupted. Only the message that ran is blamed."""
        if len(pairs) == 1:
            self._on_results([(pairs[0][0], answer)])
            return
        self.size, self.is_cheap = 1, False
        results = [] if batch.progress is None else batch.progress[1]
        answers = [Answer(Code.OK, result) for result in results[:]]
        self._server.statistics[self._settings.name].count(Code.OK, 0.0, len(answers))
        if batch.begun > len(answers):
            answers.append(answer)
        self._on_results([(pair[0], each) for pair, each in zip(pairs, answers, strict=False)])
        for message, _ in pairs[len(answers) :]:
            message.may_batch = False
        self._start_soon(pairs[len(answers) :])

    def _start_soon(self, pairs: Pairs) -> None:
        """Start messages, as many together as the flow does quickly."""
        for first in range(0, len(pairs), self.size):
            together = pairs[first : first + self.size]
            asyncio.get_running_loop().call_soon(self._again, together)


def _note_span(pairs: Pairs, span: TraceContext) -> None:
    for message, _ in pairs:
        message.note_span(span)
