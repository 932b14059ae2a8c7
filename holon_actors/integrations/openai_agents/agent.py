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

from holon_actors.integrations.openai_agents.mcp_servers import DurableServer
from holon_actors.integrations.openai_agents.models import DurableModel
from holon_actors.integrations.openai_agents.tools import durable_tool, tool_of_durable_agent
from holon_actors.typed_values.setting_checks import require

C = TypeVar("C")


def durable(
    agent: agents.Agent[C], *, model_provider: agents.ModelProvider | None = None
) -> agents.Agent[C]:
    """Return a copy of an agent that continues after a crash, without repeating finished calls.

    In a durable function, its model requests, tool calls and MCP calls are steps. Elsewhere the
    copy runs as usual. The targets of its handoffs become durable too.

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
        clone.tools = [durable_tool(tool) for tool in agent.tools]
        clone.mcp_servers = [_durable_server(server) for server in agent.mcp_servers]
        clone.handoffs = [self._durable_handoff(handoff) for handoff in agent.handoffs]
        vars(clone)["as_tool"] = partial(tool_of_durable_agent, clone)
        return clone

    def _durable_model(self, clone: agents.Agent[Any], model: Any) -> Any:
        if type(model) is DurableModel:  # The user has cloned a durable agent.
            return DurableModel(clone, model.choice, self._provider or model.chosen_provider)
        return DurableModel(clone, model, self._provider)

    def _durable_handoff(self, handoff: Any) -> Any:
        if isinstance(handoff, agents.Agent):
            return self.durable_agent(handoff)

        # A `Handoff` reveals its target only when it is invoked.
        async def invoke(context: agents.RunContextWrapper[Any], arguments: str) -> Any:
            return self.durable_agent(await handoff.on_invoke_handoff(context, arguments))

        changed = copy(handoff)
        changed.on_invoke_handoff = invoke
        return changed


def _is_durable(agent: agents.Agent[Any]) -> bool:
    """Return whether `durable` has made this very agent.

    A clone of such an agent does not count, because it may have further tools.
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
        return agent.clone()

    # The defaults of "openai/NAME" and of "litellm/openai/NAME" are those of NAME.
    name = agent.model
    if name is not None:
        _, _, name = name.rpartition("openai/")
    clone = agent.clone(model=name)
    # Assigning a setting its own value is enough to make the runner keep the settings.
    clone.model_settings.metadata = clone.model_settings.metadata
    return clone
