"""Makes the agents of pydantic-ai durable. It needs the extra `agents`."""

from __future__ import annotations

from collections.abc import AsyncIterable, Awaitable, Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext, suppress
from contextvars import Context, ContextVar, copy_context
from copy import deepcopy
from datetime import timedelta
from functools import partial
from math import isfinite
from typing import Any

from pydantic import ConfigDict, TypeAdapter

from holon_actors import flows
from holon_actors.errors import MissingExtra

try:
    from pydantic_ai import Agent, RunContext, RunUsage, durable_exec, messages
    from pydantic_ai.models import Model
except ImportError as error:
    raise MissingExtra("agents", "HolonDurability") from error

__all__ = ["HolonDurability"]

_Options = Mapping[str, Any]

_USAGE = "holon_usage_1"  # in the stored result or error of a tool
_TOOL_RESULTS = ("tool_return", "tool_content_result", "tool_return_with_raw_content")
_RUN_USAGE = TypeAdapter(RunUsage)

_model_of_run: ContextVar[object] = ContextVar("holon_model_of_run", default=None)
_before_run: ContextVar[Context] = ContextVar("holon_before_run")
_IN_PLACE = ThreadPoolExecutor()  # the loop of a job ignores it


class _Codec:
    """Writes what the `JSON_CODEC` of pydantic-ai does, but keeps infinity and NaN, and writes the
    result of a tool as the model gets it without a job.
    """

    def __init__(self) -> None:
        self._adapters: dict[tuple[Any, bool], TypeAdapter[Any]] = {}

    def dump(self, tp: Any, value: Any) -> Any:
        is_result = getattr(value, "kind", None) in _TOOL_RESULTS
        if (adapter := self._adapters.get((tp, is_result))) is None:
            config = ConfigDict(ser_json_inf_nan="constants")
            config["ser_json_bytes"] = "base64" if is_result else "utf8"
            # In a list, as the adapter of a dataclass takes no config.
            adapter = self._adapters[tp, is_result] = TypeAdapter(list[tp], config=config)
        dump = partial(adapter.dump_python, [value], by_alias=is_result or None)
        written = dump(mode="json")
        with suppress(TypeError):  # a set of models has only a JSON form
            written = _with_floats(written, dump(warnings=False))
        return written[0]

    def load(self, tp: Any, payload: Any) -> Any:
        return durable_exec.JSON_CODEC.load(tp, payload)


def _with_floats(written: Any, exact: Any) -> Any:
    """Put back the infinities and NaNs that a model has written as None, by its own config."""
    if isinstance(written, dict) and isinstance(exact, dict) and len(written) == len(exact):
        return dict(zip(written, map(_with_floats, written.values(), exact.values()), strict=True))
    if isinstance(written, list) and isinstance(exact, list | tuple) and len(written) == len(exact):
        return list(map(_with_floats, written, exact))
    return (
        exact if written is None and isinstance(exact, float) and not isfinite(exact) else written
    )


class HolonDurability(durable_exec.BaseDurabilityCapability[Any]):
    """A capability with which each model request, tool call and MCP call of an agent is a step,
    if the agent runs in a durable function. Elsewhere the agent runs as usual.

    Args:
        model_options: options of `flow` for model requests, such as `{"retries": 3}`.
        tool_options: the same for tools and MCP. A tool's `metadata={"holon": {...}}` adds to them.
        stream: stream the model's responses, and emit their text for `job.stream()`.
        event_stream_handler: receives the events in place of that. It runs in steps.
        models: further models that a run may choose, by an id.
        name: the prefix of the steps' names. By default it is the agent's name.

    Raises:
        ConfigError: an option is invalid.
    """

    engine_spec = durable_exec.DurabilityEngineSpec(
        engine_name="Holon",
        durable_unit_noun="step",
        durable_container_noun="job",
        codec=_Codec(),
        # Each step opens its own MCP session, as a job may leave memory between two steps.
        toolset_lifecycles={
            "function": "enter-always",
            "mcp": "enter-outside-durable",
            "dynamic": "enter-never",
        },
        # The tools of a toolset that is passed to a run would not be steps.
        unsupported_runtime_toolset_kinds=frozenset({"function", "mcp", "dynamic"}),
        tool_config_key="holon",
        thread_wakeable_loop=False,
    )

    def __init__(
        self,
        *,
        model_options: _Options | None = None,
        tool_options: _Options | None = None,
        stream: bool = True,
        event_stream_handler: Callable[..., Awaitable[None]] | None = None,
        models: Mapping[str, Model] | None = None,
        name: str | None = None,
    ) -> None:
        self._emits_text = stream and event_stream_handler is None
        handler = _emit_text if self._emits_text else event_stream_handler
        super().__init__(models=models, event_stream_handler=handler, name=name)
        self._model_options, self._tool_options = model_options or {}, tool_options or {}
        for options in (self._model_options, self._tool_options):
            _with_options(_emit_text, options)

    @property
    def in_durable_context(self) -> bool:
        """True in a durable function's own code."""
        return flows.in_durable_function()

    @property
    def has_wrap_run_event_stream(self) -> bool:
        """True if the model's responses are streamed."""
        if not self._emits_text:
            return super().has_wrap_run_event_stream
        return self.in_durable_context and _can_stream(_model_of_run.get())

    async def wrap_run(self, ctx: RunContext[Any], *, handler: Any) -> Any:
        """Run the agent. In a job, its sync instruction functions and validators need no thread."""
        token = _model_of_run.set(ctx.model)
        try:
            with _without_threads() if self.in_durable_context else nullcontext():
                return await super().wrap_run(ctx, handler=handler)
        finally:
            _model_of_run.reset(token)

    def get_durable_operation_backend(self) -> durable_exec.DurableOperationBackend[Any]:
        """Return what runs the agent's operations as steps."""
        config = durable_exec.RoleBasedOperationConfig[Any](
            model=self._model_options,
            event=None if self._emits_text else {},  # the other events have no text
            capability={},
            tool=self._tool_options,
            resolve_tool=self._options_of_tool,
        )
        return _Steps(agent_name=self.name, default_model_id=self.default_model_id, config=config)

    def _options_of_tool(self, operation: object, tool: Any, name: str) -> Any:
        own = ((tool and tool.tool_def.metadata) or {}).get("holon", {})
        return own if own is False else {**self._tool_options, **own}

    async def durable_sleep(self, seconds: float) -> None:
        """Wait without a process."""
        await flows.sleep(max(seconds, 0))

    def external_event_waiter(self) -> durable_exec.ExternalEventWaiter:
        """Return what waits for a resume token: the name of an event for the running job."""
        return _Waiter()


@contextmanager
def _without_threads() -> Iterator[None]:
    """Have pydantic-ai pass its sync functions to the job's loop, which runs them in place."""
    token = _before_run.set(_before_run.get(copy_context()))
    try:
        with flows.inline_executor(), Agent.using_thread_executor(_IN_PLACE):
            yield
    finally:
        _before_run.reset(token)


async def _with_threads(body: Callable[[], Awaitable[Any]]) -> Any:
    """Run a step with the threads that it would have without a job."""
    for variable, value in copy_context().items():
        if value is _IN_PLACE:
            variable.set(_before_run.get().get(variable))
    return await body()


class _Steps(durable_exec.JournalCallableOperationBackend[_Options | None]):
    async def execute(
        self,
        *,
        operation_id: durable_exec.DurableOperationId,
        name: str,
        body: Callable[[], Awaitable[object]],
        cache_key: tuple[object, ...],
        config: _Options | None,
    ) -> object:
        if config is None:
            return await body()
        body = partial(_with_threads, body)
        # Messages cannot identify a step, as they have timestamps and random ids.
        contexts = [each for each in cache_key if isinstance(each, RunContext)]
        key = [c.tool_call_id or _key_of(c.prompt) for c in contexts]
        tool_call = next((each for each in contexts if each.tool_call_id), None)
        step = body if tool_call is None else _with_usage(body, tool_call)
        step = _with_options(step, config) if config else step
        if tool_call is None:
            return await flows.record(name, step, key=key)
        usage = tool_call.usage
        try:
            result = await flows.record(name, step, key=key)
        except Exception as error:
            usage.incr(_RUN_USAGE.validate_python(vars(error).pop(_USAGE, {})))
            raise
        if isinstance(result, dict) and _USAGE in result:
            usage.incr(_RUN_USAGE.validate_python(result[_USAGE]))
            return result["result"]
        return result

    def execution_attempt(self) -> int:
        return flows.current_call().attempt


class _Waiter(durable_exec.ExternalEventWaiter):
    async def wait(
        self, name: str, *, ask: Callable[[str], Awaitable[Any]], timeout: timedelta | None
    ) -> Any:
        async def hand_over() -> list[Any]:
            token = flows.idempotency_key()
            return [token, await ask(token)]

        token, reply = await flows.record(name, partial(_with_threads, hand_over))
        try:
            return await flows.wait_for_event(token, timeout=timeout) if reply is None else reply
        except flows.FlowTimeout as error:
            raise durable_exec.ExternalEventError(f"the wait {name!r} has timed out") from error


def _with_usage(
    body: Callable[[], Awaitable[object]], tool_call: RunContext[Any]
) -> Callable[[], Awaitable[object]]:
    """Put what a tool's attempts add to `ctx.usage` into its result or error, so that a replay
    adds it too.
    """
    of_run = tool_call.usage
    added = RunUsage()

    async def attempt() -> object:
        before = deepcopy(of_run) + added
        own = tool_call.usage = deepcopy(before)
        try:
            return await body()
        finally:
            tool_call.usage = of_run
            if own != before:
                added.incr(own - before)

    def stored() -> dict[str, object]:
        return {} if added == RunUsage() else {_USAGE: _RUN_USAGE.dump_python(added, mode="json")}

    async def call() -> object:
        try:
            result = await attempt()
        except Exception as error:
            vars(error).update(stored())
            raise
        return {"result": result, **usage} if (usage := stored()) else result

    return call


def _key_of(prompt: Any) -> object:
    """Return the texts of a prompt, and the identifiers of its files."""
    if isinstance(prompt, list | tuple):
        return [_key_of(each) for each in prompt]
    if isinstance(prompt, str):
        return prompt
    return getattr(prompt, "identifier", None) or getattr(prompt, "content", None)


def _with_options(function: Callable[..., Any], options: _Options) -> Any:
    defaults: _Options = {"retry_on": _may_pass} if options.get("retries") else {}
    return flows.flow(function, **{**defaults, **options})


def _may_pass(error: Exception) -> bool:
    return not durable_exec.is_non_retryable(error)


def _can_stream(model: Any) -> bool:
    """A model of a test often cannot."""
    if (inner := getattr(model, "wrapped", None)) is not None:
        return _can_stream(inner)
    has_method = getattr(type(model), "request_stream", None) is not Model.request_stream
    has_function = getattr(model, "stream_function", True) is not None
    return has_method and has_function and all(map(_can_stream, getattr(model, "models", ())))


async def _emit_text(context: object, events: AsyncIterable[object]) -> None:
    async for event in events:
        match event:
            case (
                messages.PartStartEvent(part=messages.TextPart(content=text))
                | messages.PartDeltaEvent(delta=messages.TextPartDelta(content_delta=text))
            ) if text:
                flows.emit(text)
