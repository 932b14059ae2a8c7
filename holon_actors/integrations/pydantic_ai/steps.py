"""Runs the operations of an agent as steps: model requests, tool calls and waits for events.

A *job* is one run of a durable function. A *step* (`flows.record`) is a call whose result the job
stores. When the job's code runs again after a restart, each step is checked against the stored one
by its name and its *key*, and a job whose steps differ pauses.

The name and the key of a step are stored, so changing how they are made would pause running jobs.
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any

from pydantic_ai import RunContext, durable_exec

from holon_actors import flows
from holon_actors.flows.retrying import RetryOnWithWait
from holon_actors.integrations.pydantic_ai import streaming
from holon_actors.integrations.pydantic_ai.sessions import note_step_loop
from holon_actors.integrations.pydantic_ai.threads import restore_threads
from holon_actors.integrations.pydantic_ai.usage import ToolUsage

Options = Mapping[str, Any]  # the keyword arguments of `flow`
_Body = Callable[[], Awaitable[object]]

_RETRY_AFTER_MAX_S = 3600.0


class StepBackend(durable_exec.JournalCallableOperationBackend[Options | None]):
    """Runs each operation with `flows.record`. One whose options are None is no step."""

    def __init__(
        self,
        *,
        agent_name: str,
        default_model_id: str | None,
        config: durable_exec.DurableOperationConfig[Options | None],
        emits_text: bool,
    ) -> None:
        super().__init__(agent_name=agent_name, default_model_id=default_model_id, config=config)
        self._emits_text = emits_text
        self._step_names = durable_exec.JournalOperationNamer(
            agent_name, default_model_id=default_model_id or "default"
        )

    async def execute(
        self,
        *,
        operation_id: durable_exec.DurableOperationId,
        name: str,
        body: _Body,
        cache_key: tuple[object, ...],
        config: Options | None,
    ) -> object:
        """Run one operation, and return its stored result."""
        if config is None:
            return await body()

        contexts = [part for part in cache_key if isinstance(part, RunContext)]
        # The key is the id of the tool call, or else the prompt. The run's messages would be no
        # stable key, because in jobs of earlier releases they contain random ids.
        key = [context.tool_call_id or _key_of(context.prompt) for context in contexts]

        for context in contexts:
            if context.tool_call_id:
                usage = ToolUsage(context)
                step = _record(name, partial(usage.measure, body), key, config)
                return await usage.add_to_run(step)

        if self._emits_text and _is_kept_from_streaming(operation_id):
            return await self._request_whole(operation_id, body, key, config)
        return await _record(name, body, key, config)

    async def _request_whole(
        self, request_id: Any, request: _Body, key: object, options: Options
    ) -> object:
        """Run a request without streaming, and emit its text unless the run is silent."""

        async def request_and_emit() -> object:
            response = await request()
            if not streaming.is_silent_run.get():
                streaming.emit_whole_text(response)
            return response

        # Holon 0.4 streams the request of a `FallbackModel`, and a silent run streams once its tool
        # has waited and starts again. The step has that name, so that those find its record.
        was_streamed = streaming.can_stream(streaming.model_of_run.get())
        name = self._step_names.operation_name(replace(request_id, streaming=was_streamed))
        stored: Any = await _record(name, request_and_emit, key, options)

        # The result of a streamed request may have further data around the response.
        return stored.get("response", stored)

    def execution_attempt(self) -> int:
        """Return the attempt of the running step."""
        return flows.current_call().attempt


class EventWaiter(durable_exec.ExternalEventWaiter):
    """Waits for a resume token of pydantic-ai, which is the name of an event for the job."""

    async def wait(
        self, name: str, *, ask: Callable[[str], Awaitable[Any]], timeout: timedelta | None
    ) -> Any:
        """Pass a new token to `ask` in a step. Return its reply, or else wait for the event."""

        async def hand_out_token() -> list[Any]:
            restore_threads()
            token = flows.idempotency_key()
            return [token, await ask(token)]

        token, reply = await flows.record(name, hand_out_token)
        if reply is not None:
            return reply
        try:
            return await flows.wait_for_event(token, timeout=timeout)
        except flows.FlowTimeout as error:
            raise durable_exec.ExternalEventError(f"the wait {name!r} has timed out") from error


def check_options(options: Options) -> None:
    """Raise `ConfigError` if options are invalid, so that the first job does not have to."""
    flows.flow(streaming.emit_text, **options)


async def _record(name: str, body: _Body, key: object, options: Options) -> object:
    """Run `body` as a step. `options` are those of `flow`, such as retries."""

    async def step() -> object:
        restore_threads()
        note_step_loop()
        return await body()

    if not options:
        return await flows.record(name, step, key=key)
    if options.get("retries"):
        retry_on = options.get("retry_on", _is_retryable)
        options = {**options, "retry_on": RetryOnWithWait(retry_on, _retry_after_s)}
    return await flows.record(name, flows.flow(step, **options), key=key)


def _is_kept_from_streaming(operation_id: durable_exec.DurableOperationId) -> bool:
    """Return whether an operation is an unstreamed request of a silent run or a `FallbackModel`.

    A request is streamed if the job's own code asks for that, as with `run_stream`.
    """
    if not isinstance(operation_id, durable_exec.ModelRequestId) or operation_id.streaming:
        return False
    return streaming.is_silent_run.get() or streaming.has_fallback(streaming.model_of_run.get())


def _is_retryable(error: Exception) -> bool:
    return not durable_exec.is_non_retryable(error)


def _retry_after_s(error: BaseException) -> float:
    """Return the wait that the provider has asked for with `Retry-After`, or 0."""
    if isinstance(error, BaseExceptionGroup):
        # All models of a `FallbackModel` have failed, and one of them is enough for the retry.
        waits_s = [_retry_after_s(member) for member in error.exceptions]
        return min((wait_s for wait_s in waits_s if wait_s > 0), default=0.0)
    return durable_exec.model_error_retry_after(error, maximum=_RETRY_AFTER_MAX_S) or 0.0


def _key_of(prompt: Any) -> object:
    """Return the texts of a prompt, and the identifiers of its files."""
    if isinstance(prompt, list | tuple):
        return [_key_of(part) for part in prompt]
    if isinstance(prompt, str):
        return prompt
    return getattr(prompt, "identifier", None) or getattr(prompt, "content", None)
