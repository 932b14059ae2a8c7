"""`durable`: copies an agent, and makes each part of the copy that does I/O a step of a job.

A *job* is one run of a durable function, and a *step* is a call whose result the job stores. To
continue after a restart, the job is *replayed*: its code runs again, and finished steps return
their stored results.

The library's runner stays in the job's code. A replay runs it again with the stored responses and
tool results, and so rebuilds its state, including handoffs and pending approvals.
"""

from __future__ import annotations

from copy import copy
from functools import partial
from typing import Any, TypeVar

import agents
from agents.sandbox import SandboxAgent

from holon_actors.errors import ConfigError
from holon_actors.integrations.openai_agents.mcp_servers import DurableServer
from holon_actors.integrations.openai_agents.models import DurableModel, ModelName
from holon_actors.integrations.openai_agents.tools import (
    durable_tool,
    tool_of_clone,
    tool_of_durable_agent,
)
from holon_actors.typed_values.setting_checks import require

C = TypeVar("C")


def durable(
    agent: agents.Agent[C], *, model_provider: agents.ModelProvider | None = None
) -> agents.Agent[C]:
    """Return a copy of an agent that continues after a crash, without repeating finished calls.

    In a durable function, its model requests, tool calls and MCP calls are steps. Elsewhere the
    copy runs as usual. Its clones and the targets of its handoffs are durable too.

    A tool's result keeps its class if the tool's return hint names it. A result that Holon cannot
    store is replaced by the text that the model gets for it.

    Example:
        from agents import Agent, Runner
        from holon_actors import flow
        from holon_actors.integrations.openai_agents import durable

        agent = durable(Agent(name="helpdesk"))

        @flow(durable=True)
        async def answer(question: str) -> str:
            return (await Runner.run(agent, question)).final_output

    Args:
        agent: an agent of openai-agents. It is not changed.
        model_provider: looks up the models that agents give by name, in place of the
            `model_provider` of a `RunConfig`. By default it is the library's `MultiProvider`.

    Raises:
        ConfigError: `agent` is no `Agent`, or has a tool that controls the local shell, files or
            screen without being a function tool.
    """
    require("durable(agent)", agent, isinstance(agent, agents.Agent), "an Agent of openai-agents")
    return _Copier(model_provider).durable_agent(agent)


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

        clone = _clone_with_fixed_settings(agent)
        self._copies[id(agent)] = (agent, clone)
        clone.model = self._durable_model(clone, agent.model)
        clone.mcp_servers = [_durable_server(server) for server in agent.mcp_servers]
        try:
            clone.tools = [self._durable_tool(tool, agent) for tool in agent.tools]
            clone.handoffs = [self._durable_handoff(handoff) for handoff in agent.handoffs]
        except ConfigError:
            del self._copies[id(agent)]
            raise
        _make_clones_durable(clone, _model_of(clone).chosen_provider)
        vars(clone)["as_tool"] = partial(tool_of_durable_agent, clone)
        return clone

    def _durable_tool(self, tool: agents.Tool, agent: agents.Agent[Any]) -> agents.Tool:
        return durable_tool(tool)

    def _durable_model(self, clone: agents.Agent[Any], model: Any) -> Any:
        if type(model) is DurableModel:  # The user has cloned a durable agent.
            return DurableModel(clone, model.choice, self._provider or model.chosen_provider)
        choice = str(model) if type(model) is ModelName else model
        return DurableModel(clone, choice, self._provider)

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


class _Cloner(_Copier):
    """Makes the new parts of a clone durable. Like the library's `clone`, it rejects nothing."""

    def clone(self, agent: agents.Agent[Any], changes: dict[str, Any]) -> agents.Agent[Any]:
        clone = type(agent).clone(agent, **changes)
        # A model that is durable already keeps the name of its steps, which stored jobs have.
        if type(_model_of(clone)) is not DurableModel:
            model = self._durable_model(clone, clone.model)
            clone = _clone_with_fixed_settings(clone)
            clone.model = model
        if "tools" in changes:
            model_owner = _model_of(clone).durable_agent
            clone.tools = [self._durable_tool(tool, model_owner) for tool in clone.tools]
        if "mcp_servers" in changes:
            clone.mcp_servers = [_durable_server(server) for server in clone.mcp_servers]
        if "handoffs" in changes:
            clone.handoffs = [self._durable_handoff(handoff) for handoff in clone.handoffs]
        _make_clones_durable(clone, self._provider)
        return clone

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


def _model_of(agent: agents.Agent[Any]) -> Any:
    """Return the model that an agent has in a job."""
    return agent.model.durable_model if type(agent.model) is ModelName else agent.model


def _make_clones_durable(agent: agents.Agent[Any], provider: agents.ModelProvider | None) -> None:
    # The runner itself clones a sandbox agent, and relies on the identity of the tools it adds.
    if not isinstance(agent, SandboxAgent):
        vars(agent)["clone"] = partial(_durable_clone, agent, provider)


def _durable_clone(
    agent: agents.Agent[Any], provider: agents.ModelProvider | None, /, **changes: Any
) -> agents.Agent[Any]:
    return _Cloner(provider).clone(agent, changes)


def _is_durable(agent: agents.Agent[Any]) -> bool:
    """Return whether `durable` has made this very agent.

    A clone of such an agent does not count, because its steps have the name of the original.
    """
    return getattr(agent.model, "durable_agent", None) is agent


def _durable_server(server: Any) -> Any:
    return server if type(server) is DurableServer else DurableServer(server)


def _clone_with_fixed_settings(agent: agents.Agent[Any]) -> agents.Agent[Any]:
    """Clone an agent so that it keeps its model settings when its model is replaced.

    A model that is given by name has default settings, such as the effort of reasoning. The runner
    drops them for a `Model` object, unless the program has assigned any of the settings.
    """
    if isinstance(agent.model, agents.Model):
        return type(agent).clone(agent)

    # The defaults of "openai/NAME" and of "litellm/openai/NAME" are those of NAME.
    name = agent.model
    if name is not None:
        _, _, name = name.rpartition("openai/")
    clone = type(agent).clone(agent, model=name)
    # Assigning a setting its own value is enough to make the runner keep the settings.
    clone.model_settings.metadata = clone.model_settings.metadata
    return clone
