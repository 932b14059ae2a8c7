"""Jobs of agents that both Holon 0.4 and this version can run.

Each runs an agent with a tool, waits for the event "continue", and runs the agent again. With
Holon 0.4.0 installed, running this file writes the `*.json` beside it: the jobs as they wait.
"""

import asyncio
from pathlib import Path

import agents
import langgraph_recipe
import openai_recipe
from agents.testing import ModelStep, ScriptedModel, assistant_message, function_call
from langchain_core.messages import AIMessage
from langgraph.graph import START, MessagesState, StateGraph
from pydantic_ai import Agent, RunContext
from pydantic_ai.mcp import MCPToolset
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.test import TestModel

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.integrations.pydantic_ai import HolonDurability

HERE = Path(__file__).parent

agents.set_tracing_disabled(True)


def job_of(name, ask):
    async def job() -> list[str]:
        first = await ask()
        await flows.wait_for_event("continue")
        return [first, await ask()]

    return flow(job, durable=True, name=name)


async def delegate(ctx: RunContext) -> str:
    return (await Agent("test", name="inner").run("Hello", usage=ctx.usage)).output


def with_pydantic_ai(model, toolsets=(), **options):
    durability = HolonDurability(model_options={"retries": 1}, **options)
    agent = Agent(model, name="a", tools=[delegate], toolsets=toolsets, capabilities=[durability])

    async def ask():
        return (await agent.run("Hello")).output

    return ask


def look_up() -> str:
    return "lost"


def with_openai_agents(durable):
    def respond(call):
        if call.input[-1].get("type") == "function_call_output":
            return [assistant_message(call.input[-1]["output"])]
        return [function_call("look_up", {}, call_id="call_1")]

    model = ScriptedModel([ModelStep.respond(respond)] * 100)
    agent = durable(agents.Agent("a", model=model, tools=[agents.function_tool(look_up)]))

    async def ask():
        whole = await agents.Runner.run(agent, "Hello")
        streamed = agents.Runner.run_streamed(agent, "Hello")
        async for _ in streamed.stream_events():
            pass
        return f"{whole.final_output} {streamed.final_output}"

    return ask


def with_langgraph():
    builder = StateGraph(MessagesState).add_edge(START, "greet")
    builder.add_node("greet", lambda state: {"messages": [AIMessage("Hello")]})
    langgraph_recipe.record_nodes(builder)

    async def ask():
        state = await langgraph_recipe.run_graph(builder, {"messages": ["Hi"]})
        return state["messages"][-1].content

    return ask


def all_jobs(durable=openai_recipe.durable):
    shop = MCPToolset(HERE.parent / "mcp_server.py", id="shop")
    return [
        job_of("streamed", with_pydantic_ai(TestModel())),
        job_of("whole", with_pydantic_ai(TestModel(), stream=False)),
        job_of("fallback", with_pydantic_ai(FallbackModel(TestModel(), TestModel()))),
        job_of("mcp", with_pydantic_ai(TestModel(), toolsets=[shop])),
        job_of("openai_agents", with_openai_agents(durable)),
        job_of("langgraph", with_langgraph()),
    ]


async def run_until_waiting(engine, name):
    await engine.submit(name, id=name)
    while True:
        steps = (await engine.describe(name)).steps
        if steps and steps[-1].name == "continue":
            return
        await asyncio.sleep(0.05)


async def save_jobs():
    jobs = all_jobs()
    async with DurableEngine(":memory:", jobs) as engine:
        for job in jobs:
            await run_until_waiting(engine, job.meta.name)
            await engine.export(job.meta.name, HERE / f"{job.meta.name}.json")


if __name__ == "__main__":
    asyncio.run(save_jobs())
