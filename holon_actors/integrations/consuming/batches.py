"""Runs a quick flow on several messages in one execution, which is called a *batch*.

An *execution* is one run that is submitted to the engine. For a quick flow, the engine's own work
on an execution takes longer than the flow does, so the messages of a batch share that cost. The
size of batches doubles while they finish within `QUICK_S`, and halves when a batch takes longer.

Each input is still checked as if it had come alone, and an error belongs to its message. A batch
ends at its first error, and its remaining messages start again.

A consumer's `Session` chooses the messages, and the `FlowServer` runs them. The server returns an
`Answer`: a code such as OK or TIMED_OUT, with a value or an error. If the batch has run, that value
is a `Part`, which has the results up to the first error.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from holon_actors.flows.runs import Run, context_with, current_run
from holon_actors.flows.stages import is_durable
from holon_actors.integrations.consuming.disposition import without_blame
from holon_actors.integrations.consuming.settings import CALL_HEADERS, ConsumerSettings
from holon_actors.integrations.consuming.source import Message
from holon_actors.serving import Answer, Batch, Call, Code, FlowServer, Part
from holon_actors.serving.call import answer_to_error
from holon_actors.trace_context import TraceContext

# The largest size of a batch. A slow message delays at most this many messages.
SIZE_MAX = 32
QUICK_S = 0.002  # The time budget of a batch, whose later messages wait for the earlier ones.
# A flow is *cheap* if it takes less than this per message. The engine's work on an execution then
# costs more than the flow.
CHEAP_S = 0.0001

Answers = Sequence[tuple[Message, Answer]]  # messages with their outcomes
Pairs = Sequence[tuple[Message, Any]]  # messages with their inputs


class _Stopwatch:
    """A clock that remembers its first and last readings, which time a batch that reads it."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self.first: float | None = None
        self.last = 0.0

    def __call__(self) -> float:
        self.last = self._clock()
        if self.first is None:
            self.first = self.last
        return self.last


class _RecordBatch(Batch):
    """A batch whose messages each have their own idempotency keys."""

    runs: list[Run]

    def enter(self, index: int) -> None:
        super().enter(index)
        current_run.set(self.runs[index])


class Batches:
    """Starts batches, and adapts their size.

    `on_results` is called with the answers for the messages that have ended. `again` is called with
    the messages that a batch has not reached, which have to start again.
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
        # An async flow mostly waits, and in a batch its messages could not wait concurrently.
        flow = settings.flow
        self._suits_flow = not (
            flow.is_async or flow.meta.at_most_once or is_durable(flow) or server.retries
        )
        self._suits_flow &= settings.decode is None  # That may wait too.
        self.size = 1  # the number of messages for the next batch
        self.is_cheap = False  # True if the last batch took less than `CHEAP_S` per message.

    def takes(self, message: Message) -> bool:
        """Return whether a message may run together with others."""
        is_new = message.may_batch and message.attempts <= 1
        return self._suits_flow and is_new and CALL_HEADERS.isdisjoint(message.headers)

    def start(self, pairs: Pairs) -> asyncio.Future[Any] | None:
        """Run the flow on the messages in turn. Return the execution, for cancelling it."""
        watch = _Stopwatch(self._clock)
        batch = _RecordBatch([value for _, value in pairs], watch)
        batch.runs = [self._settings.run_of(message) for message, _ in pairs]
        batch.origins = [message.call_origin() for message, _ in pairs]
        call = Call(
            flow=self._settings.name,
            input=batch,
            priority=self._settings.priority,
            each=True,
            on_span=partial(_note_span, pairs),
        )
        ended = partial(self._ended, pairs, call, watch, self._clock())
        # A worker process gets one message at a time, and takes its run from the call's context.
        return context_with(batch.runs[0]).run(self._server.begin, call, ended)

    def _ended(
        self, pairs: Pairs, call: Call, watch: _Stopwatch, started: float, answer: Answer
    ) -> None:
        """Report the answers of a batch that has ended, and restart the messages that are left."""
        part = answer.value
        batch = call.input
        if not isinstance(part, Part):
            # The execution as a whole was rejected or interrupted. Its thread may still be running,
            # and must not go on to the next message.
            batch.stopped = True
            if batch.begun:
                running_message, _ = pairs[min(batch.begun, len(pairs)) - 1]
                running_message.note_failure(call)
            self._failed(pairs, batch, without_blame(call, answer))
            return
        results = part.results
        error = part.error
        ended_count = len(results)
        if error is not None:
            ended_count += 1
        # If the stopwatch was never read, the batch has run in a worker process, which reads its
        # own clock.
        took_s = self._clock() - started if watch.first is None else watch.last - watch.first
        ran_out_of_time = error is None and ended_count < len(pairs)
        # Adapt the size. A flow in a worker process gets one message at a time, because killing
        # that process would lose the results of a batch's finished messages.
        if watch.first is None or ran_out_of_time:
            self.size = 1
        elif took_s > QUICK_S:
            self.size = max(1, self.size // 2)
        elif ended_count == self.size:
            self.size = min(SIZE_MAX, 2 * self.size)
        self.is_cheap = self.size > 1 and took_s < CHEAP_S * ended_count
        # The server has counted one call, but the metrics count each message.
        self._server.statistics[self._settings.name].count(
            Code.OK, took_s / ended_count, ended_count - 1
        )
        answers = [
            (message, Answer(Code.OK, result))
            for (message, _), result in zip(pairs, results, strict=False)
        ]
        if error is not None:
            failed_message, _ = pairs[ended_count - 1]
            failure = answer_to_error(error, self._settings.flow.meta.name)
            self._server._recount(self._settings.name, failure.code)
            answers.append((failed_message, failure))
        self._on_results(answers)
        self._start_soon(pairs[ended_count:])

    def _failed(self, pairs: Pairs, batch: Batch, answer: Answer) -> None:
        """Handle a batch that was rejected or interrupted.

        Finished messages keep their results, and only the message that was running gets the failure
        in `answer`. The remaining messages start again, each by itself.
        """
        if len(pairs) == 1:
            self._on_results([(pairs[0][0], answer)])
            return
        self.size = 1
        self.is_cheap = False
        # The second item of `progress` is the list of the results so far.
        results = [] if batch.progress is None else batch.progress[1]
        # The list is copied, because the batch's thread may still append to it.
        answers = [Answer(Code.OK, result) for result in results[:]]
        self._server.statistics[self._settings.name].count(Code.OK, 0.0, len(answers))
        if batch.begun > len(answers):
            answers.append(answer)
        messages = [message for message, _ in pairs]
        self._on_results(list(zip(messages, answers, strict=False)))
        for message, _ in pairs[len(answers) :]:
            message.may_batch = False
        self._start_soon(pairs[len(answers) :])

    def _start_soon(self, pairs: Pairs) -> None:
        """Restart messages in the next loop iteration, in batches of the current size."""
        for first in range(0, len(pairs), self.size):
            together = pairs[first : first + self.size]
            asyncio.get_running_loop().call_soon(self._again, together)


def _note_span(pairs: Pairs, span: TraceContext) -> None:
    for message, _ in pairs:
        message.note_span(span)
