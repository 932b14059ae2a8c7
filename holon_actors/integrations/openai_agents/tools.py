"""Makes each call of a tool a step, which has the name of the tool and the call's id as its key.

A *job* is one run of a durable function. A *step* (`flows.record`) is a call whose result the job
stores, so that a *replay* of the job's code gets that result without repeating the call.

An agent can be the tool of another one, through `as_tool`. If the inner agent is durable, the tool
is no step: the inner run is a part of the job's code, and has steps of its own. Otherwise the whole
inner run is one step. That cannot wait for an approval, because the library keeps an interrupted
run only in memory.
"""

import inspect
from contextlib import suppress
from copy import copy
from functools import partial
from typing import Any

import agents
from agents.tool import get_function_tool_origin
from agents.tool_context import ToolContext
from holon_transports import CodecError
from pydantic_core import to_json

from holon_actors import flows
from holon_actors.errors import ConfigError
from holon_actors.flows.probe import Recorder, Work, active_probe
from holon_actors.flows.running import hides_errors
from holon_actors.integrations.openai_agents import responses
from holon_actors.integrations.openai_agents.proxy import Proxy
from holon_actors.persistence.codec import values
from holon_actors.typed_values.hints import hints_of

_Invocable = agents.FunctionTool | agents.CustomTool

# If more than the tool's result has to be stored, the step returns a dict with "result" and one of
# these two keys. A change of that format needs a new key.
_STORED_FLAGS = "holon_flags_1"
_STORED_USAGE = "holon_usage_1"
_STRUCTURED_OUTPUT = agents.ToolOutputText | agents.ToolOutputImage | agents.ToolOutputFileContent
_TOOLS_WITH_LOCAL_EFFECTS = (agents.ComputerTool, agents.LocalShellTool, agents.ApplyPatchTool)


def durable_tool(tool: agents.Tool) -> agents.Tool:
    """Return a tool whose calls are steps. Raises `ConfigError` if they cannot be."""
    if not isinstance(tool, _Invocable):
        check_is_step(tool)
        return tool  # It runs on the model's server, as a part of the request.
    if isinstance(tool.on_invoke_tool, _Invoker):
        return tool
    return _with_invoker(tool, _recording_invoker(tool))


def tool_of_clone(tool: agents.Tool, model_step: str) -> agents.Tool:
    """Like `durable_tool`, for a tool that a clone adds. One that cannot be a step stays as it is.

    `model_step` is the name of the steps of the clone's model.
    """
    if not isinstance(tool, _Invocable) or isinstance(tool.on_invoke_tool, _Invoker):
        return tool
    return _with_invoker(tool, _CloneInvoker(tool, model_step))


def appended_tool(tool: agents.Tool) -> agents.Tool:
    """Like `tool_of_clone`, for a tool that a program has put into the list of a durable agent."""
    if not isinstance(tool, _Invocable) or isinstance(tool.on_invoke_tool, _Invoker):
        return tool
    # The tools of agents and of MCP servers have their steps within them.
    if _origin_of(tool) not in (None, agents.ToolOriginType.FUNCTION):
        return tool
    return _with_invoker(tool, _CloneInvoker(tool, None))


def check_is_step(tool: agents.Tool) -> None:
    """Raise `ConfigError` if every replay would repeat the calls of a tool."""
    if _has_local_effects(tool):
        raise ConfigError(
            f"durable() does not support {type(tool).__name__}, whose actions every replay would"
            " repeat: use a function tool"
        )
    if not isinstance(tool, _Invocable) or isinstance(tool.on_invoke_tool, _Invoker):
        return
    # Such a tool is in no agent's list, as when the runner adds it to a sandbox agent.
    if _origin_of(tool) in (None, agents.ToolOriginType.FUNCTION):
        raise ConfigError(
            f"the tool {tool.name!r} is no step, so every replay would call it again: put it into"
            " the tools of the agent, or run the agent within a step"
        )


def _has_local_effects(tool: agents.Tool) -> bool:
    is_local_shell = isinstance(tool, agents.ShellTool) and tool.executor is not None
    return is_local_shell or isinstance(tool, _TOOLS_WITH_LOCAL_EFFECTS)


def tool_of_durable_agent(tool: agents.FunctionTool) -> Any:
    """Mark the result of a durable agent's `as_tool`, so that `durable_tool` leaves it as it is."""
    return _with_invoker(tool, _Invoker(tool))


def _recording_invoker(tool: _Invocable, *, may_wait: bool = False) -> _Invoker:
    if _origin_of(tool) == agents.ToolOriginType.AGENT_AS_TOOL:
        return _InnerRunInvoker(tool, may_wait=may_wait)
    return _StepInvoker(tool, may_wait=may_wait)


def _origin_of(tool: agents.Tool) -> agents.ToolOriginType | None:
    if not isinstance(tool, agents.FunctionTool):
        return None
    origin = get_function_tool_origin(tool)
    return None if origin is None else origin.type


def _with_invoker(tool: _Invocable, invoker: _Invoker) -> _Invocable:
    changed = copy(tool)
    changed.on_invoke_tool = invoker
    return changed


class _Invoker(Proxy):
    """Replaces the `on_invoke_tool` of a tool. This base class only passes the call on."""

    def __init__(self, tool: _Invocable, *, may_wait: bool = False) -> None:
        self.original = tool.on_invoke_tool
        self._may_wait = may_wait
        self._tool = tool

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        # `inspect` would fail on an object that only claims to be a function.
        if inspect.isroutine(self.original) or isinstance(self.original, partial):
            return type(self)
        return type(self.original)

    async def __call__(self, context: ToolContext[Any], arguments: str) -> Any:
        if not flows.in_durable_function():
            return await self._call(context, arguments)
        # The library gives the model a text for a tool's error, so a failed wait has to pause.
        token = hides_errors.set(True)
        try:
            return await self._call_in_job(context, arguments)
        finally:
            with suppress(ValueError):  # The garbage collector closes a coroutine in any context.
                hides_errors.reset(token)

    async def _record(self, in_step: Work, context: ToolContext[Any], arguments: str) -> Any:
        """Return the stored result of `in_step`, or the plain result of a tool that has waited."""
        if not self._may_wait:
            return await flows.record(self._tool.name, in_step, key=context.tool_call_id)
        recorder = active_probe.get()
        assert isinstance(recorder, Recorder)
        inline = partial(self._call, context, arguments)
        return await recorder.open_step(self._tool.name, context.tool_call_id, in_step, inline)

    async def _call_in_job(self, context: ToolContext[Any], arguments: str) -> Any:
        return await self._call(context, arguments)

    async def _call(self, context: ToolContext[Any], arguments: str) -> Any:
        result = self.original(context, arguments)
        # The function of a `CustomTool` may be sync.
        return await result if inspect.isawaitable(result) else result


class _StepInvoker(_Invoker):
    """Calls a function in a step."""

    async def _call_in_job(self, context: ToolContext[Any], arguments: str) -> Any:
        async def call() -> Any:
            flags_before = _flags_of(context)
            result = _storable(await self._call(context, arguments), self._tool)
            new_flags = sorted(_flags_of(context) - flags_before)
            return {"result": result, _STORED_FLAGS: new_flags} if new_flags else result

        values.allow_type(_STRUCTURED_OUTPUT)
        values.allow_type(_return_hint(self._tool))
        stored = await self._record(call, context, arguments)
        if not (isinstance(stored, dict) and _STORED_FLAGS in stored):
            # This is a plain result, without flags.
            return stored
        # Set the flags that the call has set, because a replay skips the call.
        vars(context).update(dict.fromkeys(stored[_STORED_FLAGS], True))
        return stored["result"]


class _InnerRunInvoker(_Invoker):
    """Runs an agent that is not durable in one step, and stores its usage with its result."""

    async def _call_in_job(self, context: ToolContext[Any], arguments: str) -> Any:
        async def run() -> Any:
            inner_context = copy(context)
            inner_context.usage = agents.Usage()
            result = await self._call(inner_context, arguments)
            if result is None:  # It is the library's result of an interrupted run.
                raise ConfigError(
                    f"the agent behind the tool {self._tool.name!r} has stopped for an approval,"
                    " which a replay would lose: make the tool with durable(agent).as_tool(...)"
                )
            usage = responses.dump_usage(inner_context.usage)
            return {"result": _storable(result, self._tool), _STORED_USAGE: usage}

        stored = await self._record(run, context, arguments)
        if not (isinstance(stored, dict) and _STORED_USAGE in stored):
            return stored  # The tool has waited, or the recipe of Holon 0.4 has stored this.
        context.usage.add(responses.load_usage(stored[_STORED_USAGE]))
        return stored["result"]


class _CloneInvoker(_Invoker):
    """Calls a tool that a clone has added in a step, until it waits: see `Recorder.open_step`.

    A stored job may have made such calls in its own code: under Holon 0.5.0, and for an appended
    tool, which has no `model_step`, up to 0.14.0. A replay has to make those there again, because a
    new step before recorded ones would pause the job.
    """

    def __init__(self, tool: _Invocable, model_step: str | None) -> None:
        super().__init__(tool)
        self._model_step = model_step

    async def _call_in_job(self, context: ToolContext[Any], arguments: str) -> Any:
        recorder = active_probe.get()
        assert isinstance(recorder, Recorder)
        call_id = context.tool_call_id
        if recorder.has_run_unrecorded(self._tool.name, call_id, model_step=self._model_step):
            return await self._call(context, arguments)
        return await _recording_invoker(self._tool, may_wait=True)(context, arguments)


def _return_hint(tool: Any) -> Any:
    # Only a tool that `function_tool` has made reveals its function.
    function = getattr(tool, "__wrapped__", None)
    if function is None:
        return Any
    return hints_of(function).get("return", Any)


def _flags_of(context: ToolContext[Any]) -> set[str]:
    """Return the names of the context's attributes that are True.

    The library sets such a flag to note that a result is the message of a failure, which then need
    not match the tool's output schema.
    """
    return {name for name, value in vars(context).items() if value is True}


def _storable(result: Any, tool: _Invocable) -> Any:
    """Return a tool's result, or else the text that the library sends to the model for it."""
    try:
        values.dump(result)
    except CodecError:
        if getattr(tool, "output_json_schema", None) is not None:
            return to_json(result, by_alias=True).decode()
        return str(result)
    return result
