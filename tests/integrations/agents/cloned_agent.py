"""A worker for any release since 0.5.0. It finishes one job of an agent, and starts another."""

import asyncio
import sys

import agents

from holon_actors import DurableEngine, flow, flows
from holon_actors.integrations.openai_agents import durable
from tests.integrations.agents.servers import ModelServer, calls, says, tool_names, tool_outputs
from tests.support.waiting import EVERY_S


@flow
async def note(text: str) -> None:
    sys.stdout.write(f"{text}, ")


@agents.function_tool
async def price() -> str:
    await note("price")
    return "3"


@agents.function_tool
async def approval() -> str:
    await note("mail")
    await flows.wait_for_event("approved")
    return "approved"


def reply(request):
    outputs = tool_outputs(request)
    return [says(outputs[0])] if outputs else [calls(*tool_names(request))]


async def work(server, store, old_id, new_id):
    agent = durable(agents.Agent("shop", model=agents.OpenAIResponsesModel("m", server.client())))

    @flow(durable=True)
    async def quote() -> str:
        clone = agent.clone(name="till", tools=[price])
        results = [await agents.Runner.run(clone, "Tea?")]
        await agents.Runner.run(agent.clone(tools=[approval]), "May I?")
        results.append(await agents.Runner.run(durable(clone), "Cups?"))
        return " ".join(result.final_output for result in results)

    async def is_waiting():
        return (await engine.describe(new_id)).info.status == "waiting"

    async with DurableEngine(store, [quote]) as engine:
        if old_id:
            await engine.send_event(old_id, "approved")
            sys.stdout.write(f"{await engine.job(old_id)} in {len(server.requests)} requests, ")
        await engine.submit(quote, id=new_id)
        while not await is_waiting():  # noqa: ASYNC110
            await asyncio.sleep(EVERY_S)


def main():
    agents.set_tracing_disabled(True)
    with ModelServer(reply) as server:
        asyncio.run(work(server, *sys.argv[1:]))
