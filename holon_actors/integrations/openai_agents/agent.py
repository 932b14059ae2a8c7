"""`durable`: copies an agent, and makes each part of the copy that does I/O a step of a job.

A *job* is one run of a durable function, and a *step* is a call whose result the job stores. To
continue after a restart, the job is *replayed*: its code runs again, and finished steps return
their stored results.

The library's runner stays in the job's code. A replay runs it again with the stored responses and
tool results, and so rebuilds its state, including handoffs and pending approvals.

A clone of the copy has exactly the parts that the library gives it. Only a job's code sees durable
versions of them, which are made when it first reads them.
"""

from contextvars import copy_context
from copy import copy
from functools import cache, partial
from typing import Any

import agents
from agents.sandbox import SandboxAgent

from holon_actors import flows
from holon_actors.errors import ConfigError
from holon_actors.flows.probe import active_probe
from holon_actors.integrations.openai_agents.list_view import ListView
from holon_actors.integrations.openai_agents.mcp_servers import DurableServer
from holon_actors.integrations.openai_agents.models import DurableModel, ModelName, provider_needed
from holon_actors.integrations.openai_agents.tools import (
    appended_tool,
    durable_tool,
    tool_of_clone,
    tool_of_durable_agent,
)
from holon_actors.typed_values.setting_checks import require

_DURABLE_PARTS = frozenset({"model", "tools", "mcp_servers", "handoffs"})


def durable[C](
    agent: agents.Agent[C], *, model_provider: agents.ModelProvider | None = None
) -> agents.Agent[C]:
    """Return a copy of an agent that continues after a crash, without repeating finished calls.

    In a durable function, its model requests, tool calls and MCP calls are steps. Elsewhere the
    copy runs as usual. Its clones and the targets of its handoffs are durable too.

    A tool's result keeps its class if the tool's return hint names it. A result that Holon cannot
    store is replaced by the text that the model gets for it.

    Example:
        from agents import Agent, MultiProvider, Runner
        from holon_actors import flow
        from holon_actors.integrations.openai_agents import durable

        agent = durable(Agent(name="helpdesk"), model_provider=MultiProvider())

        @flow(durable=True)
        async def answer(question: str) -> str:
            return (await Runner.run(agent, question)).final_output

    Args:
        agent: an agent of openai-agents. It is not changed.
        model_provider: looks up the models that agents give by name, in place of the
            `model_provider` of a `RunConfig`, which a job cannot see. It is required unless each
            agent has a `Model` object. The library's own default is `MultiProvider()`.

    Raises:
        ConfigError: `agent` is no `Agent`, or has a tool that controls the local shell, files or
            screen without being a function tool. Or `model_provider` is missing.
    """
    require("durable(agent)", agent, isinstance(agent, agents.Agent), "an Agent of openai-agents")
    if model_provider is None:
        _check_providers(agent, set())
    return _Copier(model_provider).durable_agent(agent)


def _check_providers(agent: agents.Agent[Any], visited_ids: set[int]) -> None:
    """Raise `ConfigError` if nothing looks up the model of an agent, or of a handoff's target."""
    if id(agent) in visited_ids:
        return
    visited_ids.add(id(agent))
    model = _model_of(agent)
    is_looked_up = type(model) is DurableModel and model.chosen_provider is not None
    choice = model.choice if type(model) is DurableModel else model
    if not is_looked_up and not isinstance(choice, agents.Model):
        raise provider_needed(agent.name)
    for handoff in vars(agent)["handoffs"]:
        reference = getattr(handoff, "_agent_ref", None)
        target = handoff if reference is None else reference()
        if isinstance(target, agents.Agent) and not is_looked_up:
            _check_providers(target, visited_ids)


class _Copier:
    """Copies each agent only once, as handoffs may lead in a circle."""

    def __init__(self, provider: agents.ModelProvider | None) -> None:
        self._provider = provider
        # By the id of the original. That is kept too, so that no other object can get its id.
        self._copies: dict[int, tuple[agents.Agent[Any], agents.Agent[Any]]] = {}

    def durable_agent(self, agent: agents.Agent[Any]) -> agents.Agent[Any]:
        if _is_durable(agent):
            return agent
        if id(agent) in self._copies:
            _, clone = self._copies[id(agent)]
            return clone

        model = _in_job(agent, "model")
        clone = _empty_agent(_library_class(agent))
        vars(clone).update(vars(_clone_with_fixed_settings(agent)))
        self._copies[id(agent)] = (agent, clone)
        clone.model = self._durable_model(clone, model)
        clone.mcp_servers = [_durable_server(server) for server in agent.mcp_servers]
        try:
            clone.tools = [self._durable_tool(tool, agent) for tool in _in_job(agent, "tools")]
            clone.handoffs = list(map(self._durable_handoff, _in_job(agent, "handoffs")))
        except ConfigError:
            del self._copies[id(agent)]
            raise
        vars(clone).update(_provider_of_clones=_model_of(clone).chosen_provider, _is_copy=True)
        vars(clone).update(_appended_tools=_CloneParts(self._provider))
        return clone

    def _durable_tool(self, tool: agents.Tool, agent: agents.Agent[Any]) -> agents.Tool:
        return durable_tool(tool)

    def _durable_model(self, clone: agents.Agent[Any], model: Any) -> Any:
        model = _behind_name(model)
        if type(model) is DurableModel:  # The user has cloned a durable agent.
            return DurableModel(clone, model.choice, self._provider or model.chosen_provider)
        return DurableModel(clone, model, self._provider)

    def _durable_handoff(self, handoff: Any) -> Any:
        if isinstance(handoff, agents.Agent):
            return self.durable_agent(handoff)

        # A `Handoff` may choose its target only when it is invoked.
        async def invoke(context: agents.RunContextWrapper[Any], arguments: str) -> Any:
            return self.durable_agent(await handoff.on_invoke_handoff(context, arguments))

        changed = copy(handoff)
        changed.on_invoke_handoff = invoke
        # `RunState.from_json` finds agents through this weak reference, which has no public name.
        reference = getattr(handoff, "_agent_ref", None)
        if reference is not None:
            vars(changed)["_agent_ref"] = lambda: self._declared_target(reference())
        return changed

    def _declared_target(self, target: Any) -> Any:
        """Return the agent that a handoff will lead to."""
        if not isinstance(target, agents.Agent):
            return target
        try:
            return self.durable_agent(target)
        except ConfigError:  # Only a run that takes the handoff gets this error.
            return target


class _CloneParts(_Copier):
    """The durable versions of a clone's parts. Like the library's `clone`, it rejects nothing."""

    def __init__(self, provider: agents.ModelProvider | None) -> None:
        super().__init__(provider)
        self.given_tools: list[agents.Tool] = []  # The tools that `clone` got.
        self.model: Any = None  # The durable version of a model that `clone` got.
        self._settings: agents.ModelSettings | None = None  # Those that are fixed already.
        # Each part with its durable version, because the runner relies on their identity.
        self._versions: list[tuple[Any, Any]] = []

    def note_model(self, clone: agents.Agent[Any], model: Any) -> None:
        """Make the durable version of a model, whose steps get the name of `clone`."""
        self.model = self._durable_model(clone, model)

    def view(self, clone: agents.Agent[Any], name: str) -> Any:
        """Return what a job sees of one of the `_DURABLE_PARTS`."""
        part = vars(clone)[name]
        if name != "model":
            return ListView(part, partial(self._version_of, clone, name))
        if type(part) in (DurableModel, ModelName):
            return part
        if self.model is None or _behind_name(self.model).choice is not part:
            self.note_model(clone, part)
        if not isinstance(part, agents.Model) and clone.model_settings is not self._settings:
            clone.model_settings = _clone_with_fixed_settings(clone).model_settings
            self._settings = clone.model_settings
        return self.model

    def _version_of(self, clone: agents.Agent[Any], name: str, part: Any) -> Any:
        for original, version in self._versions:
            if part is original or part is version:
                return version
        if name == "handoffs":
            version = self._durable_handoff(part)
        elif name == "mcp_servers":
            version = _durable_server(part)
        elif any(part is tool for tool in self.given_tools):
            version = self._durable_tool(part, _model_of(clone).durable_agent)
        else:
            version = appended_tool(part)
        self._versions.append((part, version))
        return version

    def durable_agent(self, agent: agents.Agent[Any]) -> agents.Agent[Any]:
        return agent if type(_model_of(agent)) is DurableModel else super().durable_agent(agent)

    def _durable_model(self, clone: agents.Agent[Any], model: Any) -> Any:
        durable_model = super()._durable_model(clone, model)
        if type(model) is not str:
            return durable_model
        name = ModelName(model)
        name.durable_model = durable_model
        return name

    def _durable_tool(self, tool: agents.Tool, agent: agents.Agent[Any]) -> agents.Tool:
        return tool_of_clone(tool, agent.name)


class _DurableAgent:
    """Added to the class of a durable agent, so that its clones and copies are durable too."""

    _provider_of_clones: agents.ModelProvider | None = None
    _is_copy = False  # True if `durable` has made the agent, and False for a clone.

    def __getattribute__(self, name: str) -> Any:
        if name in _DURABLE_PARTS and "_clone_parts" in vars(self) and flows.in_durable_function():
            return _in_job(self, name)
        if name == "tools" and "_appended_tools" in vars(self) and flows.in_durable_function():
            return vars(self)["_appended_tools"].view(self, name)
        return super().__getattribute__(name)

    def __reduce__(self) -> tuple[Any, ...]:
        return _empty_agent, (_library_class(self),), vars(self)

    def clone(self, **changes: Any) -> Any:
        """Return the library's clone, which is durable in a job."""
        clone = _library_clone(self, **changes)
        # The runner itself clones a sandbox agent, and relies on the identity of the tools it adds.
        if isinstance(clone, SandboxAgent):
            return clone
        parts = _CloneParts(self._provider_of_clones)
        inherited = vars(self).get("_clone_parts", parts)
        parts.given_tools = list(changes.get("tools", inherited.given_tools))
        # An inherited model keeps the name of its steps, which stored jobs have.
        parts.model = inherited.model
        if "model" in changes:
            parts.note_model(clone, clone.model)
        vars(clone).update(_provider_of_clones=self._provider_of_clones, _clone_parts=parts)
        return clone

    def as_tool(self, *args: Any, **kwargs: Any) -> Any:
        """Return the library's tool. The run of an agent from `durable` has steps of its own."""
        tool = _library_class(self).as_tool(self, *args, **kwargs)
        return tool_of_durable_agent(tool) if self._is_copy else tool


@cache
def _durable_class(library_class: Any) -> Any:
    names = {"__qualname__": library_class.__qualname__}
    return type(library_class.__name__, (_DurableAgent, library_class), names)


def _library_class(agent: Any) -> Any:
    """Return the class that an agent had before it became durable."""
    return type(agent).__bases__[-1] if isinstance(agent, _DurableAgent) else type(agent)


def _empty_agent(library_class: Any) -> agents.Agent[Any]:
    agent: agents.Agent[Any] = object.__new__(_durable_class(library_class))
    return agent


def _library_clone(agent: Any, /, **changes: Any) -> agents.Agent[Any]:
    """Clone an agent with the parts that it has outside of jobs."""
    context = copy_context()
    context.run(active_probe.set, None)
    clone: agents.Agent[Any] = context.run(_library_class(agent).clone, agent, **changes)
    return clone


def _in_job(agent: Any, name: str) -> Any:
    """Return one of the `_DURABLE_PARTS` of any agent, as a job sees it."""
    parts = vars(agent).get("_clone_parts")
    return getattr(agent, name) if parts is None else parts.view(agent, name)


def _model_of(agent: agents.Agent[Any]) -> Any:
    """Return the model that an agent has in a job."""
    return _behind_name(_in_job(agent, "model"))


def _behind_name(model: Any) -> Any:
    return model.durable_model if type(model) is ModelName else model


def _is_durable(agent: agents.Agent[Any]) -> bool:
    """Return whether `durable` has made this very agent.

    A clone of such an agent does not count, because its steps have the name of the original.
    """
    return getattr(vars(agent)["model"], "durable_agent", None) is agent


def _durable_server(server: Any) -> Any:
    return server if type(server) is DurableServer else DurableServer(server)


def _clone_with_fixed_settings(agent: agents.Agent[Any]) -> agents.Agent[Any]:
    """Clone an agent so that it keeps its model settings when its model is replaced.

    A model that is given by name has default settings, such as the effort of reasoning. The runner
    drops them for a `Model` object, unless the program has assigned any of the settings.
    """
    name = vars(agent)["model"]
    if isinstance(name, agents.Model):
        return _library_clone(agent)

    # The defaults of "openai/NAME" and of "litellm/openai/NAME" are those of NAME.
    if name is not None:
        _, _, name = name.rpartition("openai/")
    clone = _library_clone(agent, model=name)
    # Assigning a setting its own value is enough to make the runner keep the settings.
    clone.model_settings.metadata = clone.model_settings.metadata
    return clone
