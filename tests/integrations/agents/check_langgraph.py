"""The manual's recipe for LangGraph."""

import asyncio
from collections import Counter
from pathlib import Path

import durable_langgraph
import httpx
import pytest
from durable_langgraph import run_graph
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import RetryPolicy, interrupt

from holon_actors import flow
from holon_actors.durable import DurableEngine

calls = Counter()


@pytest.fixture(autouse=True)
def _own_checkpoints(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    calls.clear()


def graph_of(*nodes):
    named = [(f"node{number}", node) for number, node in enumerate(nodes)]
    return StateGraph(MessagesState).add_sequence(named).add_edge(START, "node0")


def run_job(builder, replies=(), questions=("Hi",)):
    """Run a graph for each question in one job, and return its messages."""

    async def chat() -> list[str]:
        for question in questions:
            state = await run_graph(builder, {"messages": [question]})
        return [f"{message.type}: {message.content}" for message in state["messages"]]

    async def main():
        job = flow(chat, durable=True)
        async with DurableEngine(":memory:", [job]) as engine:
            handle = await engine.submit(job)
            for reply in replies:
                await engine.send_event(handle.id, "resume", reply)
            return await handle

    return asyncio.run(main())


def greet(state):
    calls["greet"] += 1
    return {"messages": ("assistant", "Hello")}


def ask_twice(state):
    return {"messages": [f"{interrupt('sure?')} {interrupt('sure?')}"]}


def test_a_message_in_its_short_form_stays_one_message():
    assert run_job(graph_of(greet)) == ["human: Hi", "ai: Hello"]


def test_the_retry_policy_of_a_node_sees_the_real_error():
    def respond(request):
        calls["request"] += 1
        return httpx.Response(503 if calls["request"] == 1 else 200, text="tea")

    async def fetch(state):
        async with httpx.AsyncClient(transport=httpx.MockTransport(respond)) as client:
            response = await client.get("http://127.0.0.1:1/")
        return {"messages": [response.raise_for_status().text]}

    builder = StateGraph(MessagesState).add_edge(START, "fetch")
    builder.add_node(fetch, retry_policy=RetryPolicy(initial_interval=0, jitter=False))
    assert run_job(builder) == ["human: Hi", "human: tea"]


def test_a_second_run_in_a_job_continues_the_conversation():
    messages = run_job(graph_of(greet), questions=["Hi", "Bye"])
    assert messages == ["human: Hi", "ai: Hello", "human: Bye", "ai: Hello"]


def test_each_of_several_parallel_interrupts_gets_an_event():
    builder = StateGraph(MessagesState)
    for name in ("left", "right"):
        builder.add_node(name, lambda state: {"messages": [interrupt("which?")]})
        builder.add_edge(START, name)
    assert sorted(run_job(builder, "ab")) == ["human: Hi", "human: a", "human: b"]


@pytest.fixture
def repeated_steps(monkeypatch):
    """Run each step twice, as after a crash just before its result is stored."""
    advance = durable_langgraph.advance

    async def advance_twice(*args, **kwargs):
        await advance(*args, **kwargs)
        return await advance(*args, **kwargs)

    monkeypatch.setattr(durable_langgraph, "advance", advance_twice)


@pytest.mark.usefixtures("repeated_steps")
@pytest.mark.parametrize("is_subgraph", [False, True])
def test_a_repeated_step_repeats_no_node_and_gives_no_reply_to_the_next_question(is_subgraph):
    builder = graph_of(greet, ask_twice, ask_twice, greet)
    if is_subgraph:
        builder = graph_of(builder.compile())
    messages = run_job(builder, "abcd")
    assert messages == ["human: Hi", "ai: Hello", "human: a b", "human: c d", "ai: Hello"]
    assert calls["greet"] == 2


def test_a_failed_job_resumes_at_the_node_that_has_failed():
    def fail_once(state):
        calls["fail_once"] += 1
        if calls["fail_once"] == 1:
            raise ConnectionError

    @flow(durable=True)
    async def chat() -> int:
        state = await run_graph(graph_of(greet, fail_once), {"messages": ["Hi"]})
        return len(state["messages"])

    async def main():
        async with DurableEngine(":memory:", [chat]) as engine:
            with pytest.raises(ConnectionError):
                await engine.execute(chat, id="job")
            await engine.resume("job")
            return await engine.job("job")

    assert asyncio.run(main()) == 2
    assert calls == {"greet": 1, "fail_once": 2}


@pytest.mark.parametrize("is_subgraph", [False, True])
@pytest.mark.parametrize("place", ["before", "between"])
def test_a_node_that_fails_after_a_reply_gets_each_reply_once(place, is_subgraph):
    def buy(state):
        calls["buy"] += 1
        if place == "before" and calls["buy"] == 2:
            raise ConnectionError
        first = interrupt("quote?")
        if calls["buy"] == 2:
            raise ConnectionError
        return {"messages": [f"{first} {interrupt('buy?')}"]}

    builder = graph_of(graph_of(buy).compile() if is_subgraph else buy)

    @flow(durable=True)
    async def chat() -> str:
        return (await run_graph(builder, {"messages": ["Hi"]}))["messages"][-1].content

    async def main():
        async with DurableEngine(":memory:", [chat]) as engine:
            job = await engine.submit(chat)
            await engine.send_event(job.id, "resume", "yes")
            with pytest.raises(ConnectionError):
                await job
            job = await engine.resume(job.id)
            await engine.send_event(job.id, "resume", "no")
            return await asyncio.wait_for(job, 60)

    assert asyncio.run(main()) == "yes no"


def test_a_question_may_be_larger_than_the_progress_of_a_job():
    builder = graph_of(lambda state: {"messages": [interrupt("?" * 100_000)]})
    assert run_job(builder, "a") == ["human: Hi", "human: a"]


def test_all_steps_share_one_saver(monkeypatch):
    advance = durable_langgraph.advance
    savers = []

    async def note_saver(graph, given):
        savers.append(graph.checkpointer)
        return await advance(graph, given)

    monkeypatch.setattr(durable_langgraph, "advance", note_saver)
    run_job(graph_of(ask_twice), "ab")
    assert savers == [savers[0]] * 3


def test_the_manual_shows_the_example():
    example = Path(__file__).parents[3] / "examples/agent/durable_langgraph.py"
    assert Path(durable_langgraph.__file__).read_text().strip() == example.read_text().strip()
