"""Agents of pydantic-ai and of openai-agents, with a crash or a cancellation at every point."""

import json
import uuid
from collections import Counter

import agents
import pytest
from agents.testing import ModelStep, ScriptedModel, assistant_message, function_call
from pydantic_ai import Agent, Tool
from pydantic_ai.capabilities import HandleDeferredToolCalls
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

from holon_actors import flow, flows
from holon_actors.integrations.openai_agents import durable
from holon_actors.integrations.pydantic_ai import HolonDurability
from holon_actors.testing import crash_test

calls = Counter()


def next_calls(results):
    """Return the tools that a model calls after so many results."""
    calls["model", results] += 1
    wanted = {0: [("look_up", 1), ("look_up", 2)], 2: [("refund", 2)], 3: []}[results]
    return [(tool, {"order": order}, uuid.uuid4().hex) for tool, order in wanted]


def look_up(order: int) -> str:
    """Describe an order."""
    calls["look_up", order] += 1
    return "lost"


async def refund(order: int) -> str:
    """Refund an order."""
    calls["refund", order] += 1
    return "refunded"


def with_pydantic_ai():
    async def model(messages, info):
        parts = [part.part_kind for message in messages for part in message.parts]
        wanted = next_calls(parts.count("tool-return"))
        yield {at: DeltaToolCall(c[0], json.dumps(c[1])) for at, c in enumerate(wanted)} or "done"

    async def approve(context, requests):
        return requests.build_results(approve_all=await flows.wait_for_event("resume", bool))

    agent = Agent(
        FunctionModel(stream_function=model),
        name="support",
        tools=[look_up, Tool(refund, requires_approval=True)],
        capabilities=[HandleDeferredToolCalls(approve), HolonDurability()],
    )

    async def job(question: str) -> str:
        return (await agent.run(question)).output

    return job


def with_openai_agents():
    def model(call):
        wanted = next_calls([each.get("type") for each in call.input].count("function_call_output"))
        return [function_call(*c[:2], call_id=c[2]) for c in wanted] or [assistant_message("done")]

    tools = [agents.function_tool(look_up), agents.function_tool(refund, needs_approval=True)]
    scripted = ScriptedModel([ModelStep.respond(model)] * 1_000)
    agent = durable(agents.Agent("support", model=scripted, tools=tools))

    async def job(question: str) -> str:
        first = await agents.Runner.run(agent, question)
        state = first.to_state()
        await flows.wait_for_event("resume")
        state.approve(first.interruptions[0])
        second = agents.Runner.run_streamed(agent, state)
        async for _ in second.stream_events():
            pass
        return second.final_output

    return job


@pytest.mark.parametrize("fault", ["crash", "cancel"])
@pytest.mark.parametrize("library", [with_pydantic_ai, with_openai_agents])
def test_a_fault_at_any_point_repeats_only_the_calls_in_flight(library, fault):
    job = flow(library(), durable=True)

    def scenario(engine):
        calls.clear()
        handle = engine.submit(job, "Where are my orders?", id="job")
        engine.advance("2d")
        assert ("refund", 2) not in calls
        engine.send_event("job", "resume", True)
        assert (handle.result(), len(calls)) == ("done", 6)

    def invariant(engine):
        assert engine.describe("job").info.status in ("done", "cancelled")
        assert calls.total() <= len(calls) + 2

    assert len(crash_test(scenario, invariant, faults=[fault], flows=[job])) >= 6
