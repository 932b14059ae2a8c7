"""Runs a flow on one input after the other, in one execution of the engine.

For short flows the engine's work for an execution takes longer than the flow. A batch of inputs
shares it. Each input is still bound and checked as if it had come alone, it runs in its own copy of
the context variables, and an error belongs to its input. Inputs run concurrently only to fill the
batches of a flow that has `flows.batch` in it. Results are copied, as the flow may refill them.
"""

from __future__ import annotations

import os
import time
import traceback
from collections.abc import Callable, Sequence
from contextvars import copy_context
from dataclasses import dataclass, field
from typing import Any

from holon_actors.actors.kernel._tasks import steps_in
from holon_actors.flows import Flow, coerce_input, flow
from holon_actors.flows.combinators.group import gather_all
from holon_actors.flows.combinators.pacing import BatchBody
from holon_actors.flows.function_calls import internal
from holon_actors.flows.running import Origin, current_origin
from holon_actors.flows.schema import ExternalInput, note_item_flow
from holon_actors.interprocess.error_parts import pack_error, type_name, unpack_error
from holon_actors.runtime.call_log import BatchResult
from holon_actors.runtime.errors import RemoteFlowError
from holon_actors.runtime.isolation import Placement
from holon_actors.runtime.outcomes import (
    CallOutcome,
    error_of_run,
    is_stop_request,
    outcome_of_error,
)
from holon_actors.util.snapshots import snapshot
from holon_actors.util.user_errors import add_note, error_text
from holon_actors.util.wire_names import wire_named

Apply = Callable[[Any], Any]


class SentError:
    """Unpickles as the error, with its causes and its traceback, which plain pickle would drop."""

    def __init__(self, error: BaseException) -> None:
        self._error = error

    def __reduce__(self) -> tuple[Any, ...]:
        packed = pack_error(self._error, _place(), _described)
        return unpack_error, (packed or pack_error(_described(self._error), "", _described),)


def _place() -> str:
    return f"in worker process {os.getpid()}"


def _described(error: BaseException) -> BaseException:
    text = "".join(traceback.format_exception(error))
    described = RemoteFlowError("", type_name(error), error_text(error), text)
    described.args = (f"{type_name(error)}: {error_text(error)}",)
    add_note(described, f"{_place()}:\n{text.rstrip()}")
    return described


@wire_named("holon_actors.serving.each.Batch")
@dataclass(slots=True)
class Batch:
    """Several inputs for one flow. A batch can be stopped between two inputs, from any thread."""

    inputs: Sequence[Any]
    clock: Callable[[], float] = field(default=time.monotonic)
    seconds: float = 0.25  # after that the results so far are returned
    stopped: bool = False
    raises: bool = False  # an error fails the execution, so that the engine can retry it
    origins: Sequence[Origin] | None = None  # one for each input, if they are consumed records
    # Once it runs in this process: when it started, its results so far, and how many run at once.
    progress: tuple[float, list[Any], int] | None = field(default=None, compare=False)
    begun: int = field(default=0, compare=False)  # inputs of a sync flow, in this process

    def __reduce__(self) -> tuple[Any, ...]:
        # Another process has a clock of its own, and cannot be told to stop: it is ended.
        return Batch, (self.inputs, time.monotonic, self.seconds, False, self.raises, self.origins)


@wire_named("holon_actors.serving.each.Part")
@dataclass(slots=True)
class Part(BatchResult):
    """The results of the first inputs of a batch, up to the first error."""

    results: list[Any]
    error: Exception | None = None  # of the input after those
    # How long the flow ran, if all went well.
    seconds: float | None = field(default=None, compare=False)

    def __reduce__(self) -> tuple[Any, ...]:
        error = None if self.error is None else SentError(self.error)
        return Part, (self.results, error, self.seconds)


def each(served: Flow[Any, Any], placement: Placement, *, external: bool) -> Flow[Any, Any]:
    """Return a flow that takes a `Batch` and returns a `Part`. It runs where `served` would."""
    # The offloaded stages of an engine cannot be sent to a process, and have no part in it.
    apply = placement.apply if placement.is_staged else None
    if not served.is_async:
        run = _each_sync(served, apply, external)
    else:
        width = 1 if served.meta.at_most_once else _largest_batch(served)
        run = _each_async(served, apply, external, width)
    return note_item_flow(flow(internal(run), name=served.meta.name), served)


def _largest_batch(served: Flow[Any, Any]) -> int:
    """Return how many inputs have to run at once to fill the batches of a flow."""
    own = served.body.size if isinstance(served.body, BatchBody) else 1
    return max([own, *(_largest_batch(part.flow) for part in served.body.parts)])


def _caught(error: BaseException, served: Flow[Any, Any], batch: Batch) -> Exception:
    """Return the error of one input whose flow has run, or raise it for the whole execution."""
    if is_stop_request(error):
        raise error
    reported = error_of_run(error, served)
    is_retried = batch.raises and outcome_of_error(reported) is not CallOutcome.INVALID_INPUT
    if is_retried or not isinstance(reported, Exception):
        raise error
    return reported


def _each_sync(served: Flow[Any, Any], apply: Apply | None, external: bool) -> Apply:
    def one(value: Any, results: list[Any], batch: Batch) -> Exception | None:
        try:
            valid = coerce_input(served, value)
        except Exception as error:  # noqa: BLE001  # also whatever a validator of the user's raises
            return error
        try:
            results.append(snapshot((apply or served.apply)(valid), is_result=True))
        except BaseException as error:  # noqa: BLE001  # the flow's own
            return _caught(error, served, batch)
        return None

    def run(batch: Any) -> Part:  # a hint of its type would be checked each time
        results: list[Any] = []
        started = batch.clock()
        ends = started + batch.seconds
        origins = batch.origins
        batch.progress, batch.begun = (started, results, 1), 1
        for value in map(ExternalInput, batch.inputs) if external else batch.inputs:
            if origins is not None:
                current_origin.set(origins[len(results)])
            if (error := copy_context().run(one, value, results, batch)) is not None:
                return Part(results, error)
            if batch.clock() > ends:
                break
            batch.begun += 1  # before `stopped` is read: the thread that sets it misses no input
            if batch.stopped:
                break
        return Part(results, seconds=batch.clock() - started)

    return run


def _each_async(served: Flow[Any, Any], apply: Apply | None, external: bool, width: int) -> Apply:
    async def one(value: Any, batch: Batch) -> Part:
        try:
            valid = coerce_input(served, ExternalInput(value) if external else value)
        except Exception as error:  # noqa: BLE001  # also whatever a validator of the user's raises
            return Part([], error)
        try:
            return Part([snapshot(await (apply or served.apply)(valid), is_result=True)])
        except BaseException as error:  # noqa: BLE001  # the flow's own
            return Part([], _caught(error, served, batch))

    async def run(batch: Any) -> Part:
        results: list[Any] = []
        started = batch.clock()
        ends = started + batch.seconds
        batch.progress = started, results, width
        for start in range(0, len(batch.inputs), width):
            if width == 1:
                parts = [await steps_in(copy_context(), one(batch.inputs[start], batch))]
            else:
                parts = await gather_all(
                    [one(each, batch) for each in batch.inputs[start : start + width]]
                )
            for part in parts:
                if part.error is not None:
                    return Part(results, part.error)
                results += part.results
            if batch.stopped or batch.clock() > ends:
                break
        return Part(results, seconds=batch.clock() - started)

    return run
