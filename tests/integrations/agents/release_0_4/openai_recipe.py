"""The recipe for openai-agents in the manual of Holon 0.4, which users have copied."""

from dataclasses import replace

import agents
from pydantic import TypeAdapter

from holon_actors import flows

RESPONSE = TypeAdapter(agents.ModelResponse)
EVENT = TypeAdapter(agents.items.TResponseStreamEvent)


def durable(agent):
    class Recorded(agents.Model):
        async def get_response(self, *args, **kwargs):
            async def request():
                return RESPONSE.dump_json(await agent.model.get_response(*args, **kwargs))

            return RESPONSE.validate_json(await flows.record(agent.name, request))

        async def stream_response(self, *args, **kwargs):
            async def request():
                async for event in agent.model.stream_response(*args, **kwargs):
                    if event.type == "response.output_text.delta":
                        flows.emit(event.delta)
                return event.model_dump_json()  # the last one has the whole response

            yield EVENT.validate_json(await flows.record(agent.name, request))

    def recorded(tool):
        async def invoke(context, arguments):
            async def call():
                return await tool.on_invoke_tool(context, arguments)

            return await flows.record(tool.name, call, key=context.tool_call_id)

        is_local = isinstance(tool, agents.FunctionTool)
        return replace(tool, on_invoke_tool=invoke) if is_local else tool

    return agent.clone(model=Recorded(), tools=[recorded(tool) for tool in agent.tools])
