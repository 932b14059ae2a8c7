"""Agents of openai-agents do in a job what they do without one, also in a replay."""

import asyncio
import copy
from dataclasses import dataclass

import agents
import pytest
from agents.mcp import MCPServerStreamableHttp
from openai import RateLimitError
from pydantic import BaseModel
from servers import CounterServer, Failure, ModelServer, calls, says, tool_names, tool_outputs

from holon_actors import ConfigError, flow, flows, testing
from holon_actors.durable import DurableEngine, JobPaused
from holon_actors.integrations.openai_agents import durable

agents.set_tracing_disabled(True)
DEFAULT = agents.MultiProvider()


def call_each_tool(request):
    outputs = tool_outputs(request)
    if outputs:
        return [says(f"got {outputs[-1]}")]
    return [calls(name) for name in tool_names(request)] or [says("hello")]


@pytest.fixture
def server():
    with ModelServer(call_each_tool) as server:
        yield server


def model_of(server):
    return agents.OpenAIResponsesModel("m", server.client())


async def run_whole(agent, given):
    return await agents.Runner.run(agent, given)


async def run_streamed(agent, given):
    result = agents.Runner.run_streamed(agent, given)
    async for _ in result.stream_events():
        pass
    return result


both_ways = pytest.mark.parametrize("run", [run_whole, run_streamed])


def in_job(function):
    """Return a function's result in a job, and check that a replay has the same."""
    results = []

    @flow(durable=True)
    async def job():
        results.append(await function())
        await flows.sleep("1d")

    with testing.TestEngine([job]) as engine:
        engine.execute(job)
    assert len(results) > 1
    assert results == [results[0]] * len(results)
    return results[0]


def check_same_as_without_a_job(server, make_agent, run=run_whole, **options):
    """Compare the results, the usage and the requests. Returns the final output."""

    async def outcome(agent):
        result = await run(agent, "Hello")
        while result.interruptions:
            state = result.to_state()
            for request in result.interruptions:
                state.approve(request)
            if flows.in_durable_function():
                await flows.sleep("1h")
            result = await run(agent, state)
        usage = result.context_wrapper.usage
        return result.final_output, result.last_agent.name, result.to_input_list(), usage

    expected = asyncio.run(outcome(make_agent(lambda agent: agent)))
    expected_requests = server.requests.copy()
    server.requests.clear()

    agent = durable(make_agent(durable), **options)
    assert in_job(lambda: outcome(agent)) == expected
    assert server.requests == expected_requests
    return expected[0]


@dataclass
class Order:
    number: int


class Price(BaseModel):
    cents: int


class Connection:
    def __str__(self):
        return "a connection"


def dataclass_tool() -> Order:
    return Order(17)


async def model_tool() -> list[Price]:
    return [Price(cents=5)]


def image_tool():
    return agents.ToolOutputImage(image_url="data:image/png;base64,AAAA")


def unstorable_tool():
    return Connection()


def failing_tool() -> str:
    raise ValueError("out of stock")


@both_ways
@pytest.mark.parametrize(
    "function", [dataclass_tool, model_tool, image_tool, unstorable_tool, failing_tool]
)
def test_the_server_gets_the_same_requests_for_any_result_of_a_tool(server, function, run):
    def make_agent(wrap):
        return agents.Agent("a", model=model_of(server), tools=[agents.function_tool(function)])

    check_same_as_without_a_job(server, make_agent, run)


@pytest.mark.parametrize("fails", [False, True])
def test_a_tool_with_an_output_schema_has_the_same_result_or_failure(server, fails):
    class Stock(BaseModel):
        count: int

    @agents.function_tool(output_type=Stock)
    def stock():
        return failing_tool() if fails else Stock(count=1)

    agent = agents.Agent("a", model=model_of(server), tools=[stock])
    check_same_as_without_a_job(server, lambda wrap: agent)


@both_ways
def test_items_with_missing_or_unknown_fields_return_to_the_server_as_it_sent_them(server, run):
    search = {"type": "web_search_call", "id": "ws_1", "status": "completed"}
    reasoning = {"type": "reasoning", "id": "rs_1", "summary": [], "new_field": {"a": None}}
    server.reply = lambda request: [search, reasoning, *call_each_tool(request)[-1:]]

    def make_agent(wrap):
        tools = [agents.WebSearchTool(), agents.function_tool(dataclass_tool)]
        return agents.Agent("a", model=model_of(server), tools=tools)

    check_same_as_without_a_job(server, make_agent, run)


def chat_completion(request):
    message = {"role": "assistant", "content": "done"}
    if request["messages"][-1]["role"] == "user":
        function = {"name": "dataclass_tool", "arguments": "{}"}
        message["tool_calls"] = [{"id": "call_1", "type": "function", "function": function}]
    choice = {"index": 0, "finish_reason": "stop", "message": message}
    return {"id": "1", "object": "chat.completion", "created": 1, "model": "m", "choices": [choice]}


@pytest.mark.parametrize("settings", [{}, {"model_settings": agents.ModelSettings(top_p=0.5)}])
@pytest.mark.parametrize("name", [None, "gpt-5", "openai/gpt-5", "gpt-6-sol", "gpt-4o"])
@pytest.mark.parametrize("use_responses", [True, False])
def test_a_model_that_is_given_by_name_keeps_its_default_settings(
    server, use_responses, name, settings
):
    def provider():
        client = server.client()
        return agents.MultiProvider(openai_client=client, openai_use_responses=use_responses)

    async def run(agent, given):
        config = agents.RunConfig(model_provider=provider())
        return await agents.Runner.run(agent, given, run_config=config)

    def make_agent(wrap):
        tools = [agents.function_tool(dataclass_tool)]
        return agents.Agent("a", model=name, tools=tools, **settings)

    if not use_responses:
        server.reply = chat_completion
    check_same_as_without_a_job(server, make_agent, run, model_provider=provider())


def refund_tool(refunds, needs_approval=True):
    @agents.function_tool(needs_approval=needs_approval)
    def refund(cents: int = 900) -> str:
        refunds.append(cents)
        return "refunded"

    return refund


def hand_off_or_refund(request):
    if "refunded" in tool_outputs(request):
        return [says("done")]
    return [calls(tool_names(request)[0])]


@both_ways
@pytest.mark.parametrize("as_handoff", [agents.handoff, lambda agent: agent])
def test_an_approval_after_a_handoff_survives_a_replay(server, as_handoff, run):
    refunds = []

    def make_agent(wrap):
        billing = agents.Agent("billing", model=model_of(server), tools=[refund_tool(refunds)])
        triage = agents.Agent("triage", model=model_of(server), handoffs=[as_handoff(billing)])
        billing.handoffs.append(triage)
        return triage

    server.reply = hand_off_or_refund
    assert check_same_as_without_a_job(server, make_agent, run) == "done"
    assert len(refunds) == 2  # once without a job, and once in it


def test_a_default_argument_needs_approval_although_the_policy_does_not_see_it(server):
    async def is_large(context, arguments, call_id):
        return arguments.get("cents", 0) > 100

    agent = agents.Agent("a", model=model_of(server), tools=[refund_tool([], is_large)])

    async def interruptions(agent):
        return len((await agents.Runner.run(agent, "Hello")).interruptions)

    assert in_job(lambda: interruptions(durable(agent))) == 1


def delegate_or_refund(request):
    if tool_names(request) == ["billing"] and not tool_outputs(request):
        return [calls("billing", input="refund")]
    return call_each_tool(request)


@both_ways
@pytest.mark.parametrize(("is_durable", "needs_approval"), [(True, True), (False, False)])
def test_an_agent_as_a_tool_keeps_its_result_and_usage(server, is_durable, needs_approval, run):
    refunds = []

    def make_agent(wrap):
        tools = [refund_tool(refunds, needs_approval)]
        billing = agents.Agent("billing", model=model_of(server), tools=tools)
        if is_durable:
            billing = wrap(billing)
        return agents.Agent("a", model=model_of(server), tools=[billing.as_tool("billing", "")])

    server.reply = delegate_or_refund
    assert check_same_as_without_a_job(server, make_agent, run) == "got got refunded"
    assert len(refunds) == 2


def test_an_approval_within_the_one_step_of_an_inner_agent_is_an_error(server):
    server.reply = delegate_or_refund
    billing = agents.Agent("billing", model=model_of(server), tools=[refund_tool([])])
    agent = agents.Agent("a", model=model_of(server), tools=[billing.as_tool("billing", "")])
    with pytest.raises(Exception, match=r"durable\(agent\)\.as_tool"):
        in_job(lambda: run_whole(durable(agent), "Hello"))


@both_ways
def test_the_librarys_retry_policy_follows_retry_after(server, run):
    def reply(request):
        return Failure(429, {"retry-after": "20"}) if len(server.requests) == 1 else [says("ok")]

    server.reply = reply
    policy = agents.retry_policies.provider_suggested()
    settings = agents.ModelSettings(retry=agents.ModelRetrySettings(max_retries=1, policy=policy))
    agent = durable(agents.Agent("a", model=model_of(server), model_settings=settings))

    async def timed():
        start = flows.now()
        result = await run(agent, "Hello")
        return result.final_output, (flows.now() - start).total_seconds() >= 20

    assert in_job(timed) == ("ok", True)
    assert len(server.requests) == 2


def test_the_error_of_a_request_keeps_its_class(server):
    server.reply = lambda request: Failure(429)
    agent = durable(agents.Agent("a", model=model_of(server)))
    with pytest.raises(RateLimitError):
        in_job(lambda: run_whole(agent, "Hello"))


def test_streamed_text_is_emitted_in_pieces_and_reaches_the_jobs_code_whole(server):
    agent = durable(agents.Agent("a", model=model_of(server)))

    @flow(durable=True)
    async def job() -> list[str]:
        events = agents.Runner.run_streamed(agent, "Hello").stream_events()
        raw = [event.data async for event in events if event.type == "raw_response_event"]
        return [event.delta for event in raw if event.type == "response.output_text.delta"]

    with testing.TestEngine([job]) as engine:
        handle = engine.submit(job)
        assert handle.result() == ["hello"]
        assert [output.value for output in handle.stream()] == list("hello")


def test_the_calls_of_an_mcp_server_are_steps(server):
    async def main(counter):
        async with MCPServerStreamableHttp({"url": counter.url}, name="counter") as mcp_server:
            agent = durable(agents.Agent("a", model=model_of(server), mcp_servers=[mcp_server]))

            @flow(durable=True)
            async def job() -> str:
                output = (await run_whole(agent, "Count")).final_output
                await flows.record("end", lambda: None)
                return output

            async with DurableEngine(":memory:", [job]) as engine:
                first = await engine.submit(job)
                output = await first
                assert await (await engine.fork(first.id, before="end")) == output
                return output

    with CounterServer() as counter:
        assert "'1'" in asyncio.run(main(counter))
        assert counter.counts.total() == 1


def test_a_tool_with_a_plain_function_as_its_invoker_is_a_step(server):
    invocations = []

    async def invoke(context, arguments):
        invocations.append(arguments)
        return "found"

    def make_agent(wrap):
        tool = agents.FunctionTool("find", "", {"type": "object", "properties": {}}, invoke)
        return agents.Agent("a", model=model_of(server), tools=[tool])

    assert check_same_as_without_a_job(server, make_agent) == "got found"
    assert len(invocations) == 2


@both_ways
def test_outside_of_a_job_a_durable_agent_runs_as_usual(server, run):
    original = agents.Agent("a", model=model_of(server), tools=[refund_tool([], False)])
    agent = durable(original)
    assert asyncio.run(run(agent, "Hello")).final_output == "got refunded"
    assert durable(agent) is agent
    assert type(original.model) is agents.OpenAIResponsesModel


def test_what_cannot_be_made_durable_is_rejected():
    with pytest.raises(ConfigError, match="LocalShellTool"):
        durable(
            agents.Agent("a", tools=[agents.LocalShellTool(executor=print)]), model_provider=DEFAULT
        )
    with pytest.raises(ConfigError, match="an Agent"):
        durable("support")


def repeat_question(request):
    question = request["input"][0]["content"]
    if question == "too long":
        return Failure(400)
    return [says(question)] if tool_outputs(request) else [calls("refund")]


class Deploys:
    """A job that asks some questions and waits. Each event makes it replay with the latest ones."""

    def __init__(self, server, questions, run=run_whole):
        server.reply = repeat_question
        tools = [refund_tool([], False)]
        self.agent = durable(agents.Agent("a", model=model_of(server), tools=tools))
        self.questions = questions

        @flow(durable=True)
        async def ask() -> list[str]:
            results = [await run(self.agent, question) for question in self.questions]
            await flows.wait_for_event("approved")
            await flows.sleep("1d")
            return [result.final_output for result in results]

        self.flow = ask

    def result_with(self, engine, questions):
        job = engine.submit(self.flow, id="job")
        engine.advance("1h")
        self.questions = questions
        self.agent = self.agent.clone(instructions="Be brief.")
        engine.send_event("job", "approved")
        return job.result()


@pytest.mark.parametrize("questions", [["note", "reply"], ["reply"], ["reply", "note"]])
def test_after_a_deploy_each_question_gets_its_own_answer(server, questions):
    deploys = Deploys(server, ["note", "reply"])
    with testing.TestEngine([deploys.flow]) as engine:
        assert deploys.result_with(engine, questions) == questions
    assert len(server.requests) == 4


@both_ways
def test_a_changed_question_pauses_the_job_and_force_asks_it(server, run):
    deploys = Deploys(server, ["note", "reply"], run)
    with testing.TestEngine([deploys.flow]) as engine:
        with pytest.raises(JobPaused, match="another input"):
            deploys.result_with(engine, ["summary", "reply"])
        assert len(server.requests) == 4
        assert engine.resume("job", force=True).result() == ["summary", "reply"]
    assert len(server.requests) == 6


def test_a_deploy_may_correct_a_question_that_has_failed(server):
    deploys = Deploys(server, ["too long"])
    with testing.TestEngine([deploys.flow]) as engine:
        with pytest.raises(Exception, match="400"):
            engine.execute(deploys.flow, id="job")
        deploys.questions = ["short"]
        job = engine.resume("job")
        engine.send_event("job", "approved")
        assert job.result() == ["short"]


@pytest.mark.parametrize("part", ["tools", "model", "handoffs"])
def test_the_new_parts_of_a_clone_are_durable(server, part, caplog):
    refunds = []
    tools = [refund_tool(refunds, False)]
    changes = {
        "tools": {"tools": tools},
        "model": {"tools": tools, "model": model_of(server)},
        "handoffs": {"handoffs": [agents.Agent("b", model=model_of(server), tools=tools)]},
    }
    server.reply = hand_off_or_refund
    clone = durable(agents.Agent("a", model=model_of(server))).clone().clone(**changes[part])

    async def output():
        return (await run_whole(clone, "Hello")).final_output

    assert in_job(output) == "done"
    assert refunds == [900]


def test_a_tool_of_a_clone_that_is_no_step_is_rejected_only_in_a_job(server):
    server.reply = lambda request: [says("hello")]
    agent = durable(agents.Agent("a", model=model_of(server)))
    clone = agent.clone(tools=[agents.LocalShellTool(executor=print)])

    async def output():
        return (await run_whole(clone, "Hello")).final_output

    assert asyncio.run(output()) == "hello"
    with pytest.raises(ConfigError, match="LocalShellTool"):
        in_job(output)


@pytest.mark.parametrize("route", ["handoff", "tool", "clone"])
def test_an_approval_survives_a_saved_state(server, route):
    refunds = []
    billing = agents.Agent("billing", model=model_of(server), tools=[refund_tool(refunds)])
    triage = agents.Agent("triage", model=model_of(server))
    server.reply = delegate_or_refund if route == "tool" else hand_off_or_refund
    if route == "handoff":
        triage.handoffs = [agents.handoff(billing)]
        billing.handoffs = [agents.handoff(triage)]
    elif route == "tool":
        triage.tools = [durable(billing).as_tool("billing", "")]
    agent = durable(triage)
    if route == "clone":
        agent = agent.clone(handoffs=[agents.handoff(billing)])

    async def open_approvals():
        result = await run_whole(agent, "Hello")
        state = await agents.RunState.from_json(agent, result.to_state().to_json())
        state.approve(*state.get_interruptions())
        return len((await run_whole(agent, state)).interruptions)

    assert in_job(open_approvals) == 0
    assert refunds == [900]


@both_ways
def test_a_clone_with_a_named_model_uses_the_provider_of_a_run_outside_of_jobs(server, run):
    def provider_of(server):
        return agents.OpenAIProvider(openai_client=server.client())

    agent = durable(agents.Agent("a"), model_provider=provider_of(server))
    clone = agent.clone(model="small").clone(tools=[])
    with ModelServer(lambda request: [says(request["model"])]) as other_server:
        config = agents.RunConfig(model_provider=provider_of(other_server))
        result = asyncio.run(agents.Runner.run(clone, "Hello", run_config=config))
    assert result.final_output == clone.model == "small"

    async def outputs():
        again = durable(clone, model_provider=provider_of(server))
        return [(await run(agent, "Hello")).final_output for agent in (clone, again)]

    assert in_job(outputs) == ["hello", "hello"]
    assert [request["model"] for request in server.requests] == ["small", "small"]


async def wait_for_reply():
    return await flows.wait_for_event("reply", str)


@both_ways
@pytest.mark.parametrize("helper", [wait_for_reply, flow(wait_for_reply, durable=True)])
def test_a_tool_of_a_clone_may_wait_through_a_helper(server, helper, run):
    @agents.function_tool
    async def ask_person() -> str:
        return await helper()

    clone = durable(agents.Agent("a", model=model_of(server))).clone(tools=[ask_person])

    @flow(durable=True)
    async def ask() -> str:
        return (await run(clone, "Hello")).final_output

    with testing.TestEngine([ask]) as engine:
        job = engine.submit(ask, id="job")
        engine.advance("1h")
        engine.send_event("job", "reply", "yes")
        assert job.result() == "got yes"
    assert len(server.requests) == 2


@both_ways
@pytest.mark.parametrize("waits", [True, False])
@pytest.mark.parametrize("inner_is_clone", [True, False])
def test_an_agent_within_a_tool_of_a_clone_runs_once(server, inner_is_clone, waits, run):
    seats = []

    @agents.function_tool
    async def reserve() -> str:
        seats.append(len(seats) + 1)
        return f"seat {seats[-1]}"

    clerk = durable(agents.Agent("clerk", model=model_of(server), tools=[reserve]))
    if inner_is_clone:
        clerk = clerk.clone(tools=[reserve])

    @agents.function_tool
    async def ask_clerk() -> str:
        reply = (await run(clerk, "A seat, please")).final_output
        if waits:
            await flows.sleep("1h")
        return reply

    clone = durable(agents.Agent("a", model=model_of(server))).clone(tools=[ask_clerk])

    async def final_output():
        return (await run(clone, "Hello")).final_output

    assert in_job(final_output) == "got got seat 1"
    assert (seats, len(server.requests)) == ([1], 4)


def test_the_text_of_an_agent_within_a_tool_of_a_clone_is_not_emitted(server):
    clerk = durable(agents.Agent("clerk", model=model_of(server)))

    @agents.function_tool
    async def ask_clerk() -> str:
        return (await run_streamed(clerk, "Hello")).final_output

    clone = durable(agents.Agent("a", model=model_of(server))).clone(tools=[ask_clerk])

    @flow(durable=True)
    async def job() -> str:
        return (await run_streamed(clone, "Hello")).final_output

    with testing.TestEngine([job]) as engine:
        handle = engine.submit(job)
        assert handle.result() == "got hello"
        assert "".join(output.value for output in handle.stream()) == "got hello"


def test_an_agent_within_a_tool_of_a_clone_may_use_a_session_and_an_mcp_server(server):
    @agents.function_tool
    async def ask_clerk() -> str:
        session = agents.SQLiteSession("clerk")
        async with MCPServerStreamableHttp({"url": counter.url}) as mcp:
            clerk = durable(agents.Agent("clerk", model=model_of(server), mcp_servers=[mcp]))
            await agents.Runner.run(clerk, "Count", session=session)
        items = await session.get_items()
        session.close()
        return f"{len(items)} items"

    clone = durable(agents.Agent("a", model=model_of(server))).clone(tools=[ask_clerk])

    async def final_output():
        return (await run_whole(clone, "Hello")).final_output

    with CounterServer() as counter:
        assert in_job(final_output) == "got 4 items"


def test_a_sync_tool_of_a_clone_may_run_an_agent_in_its_thread(server):
    clerk = durable(agents.Agent("clerk", model=model_of(server)))

    @agents.function_tool
    def ask_clerk() -> str:
        return asyncio.run(run_whole(clerk, "Hello")).final_output

    clone = durable(agents.Agent("a", model=model_of(server))).clone(tools=[ask_clerk])

    async def final_output():
        return (await run_whole(clone, "Hello")).final_output

    assert in_job(final_output) == "got hello"
    assert len(server.requests) == 3


@pytest.mark.parametrize("is_clone", [True, False])
def test_a_wait_within_a_step_pauses_the_job_and_does_not_reach_the_model(server, is_clone):
    @agents.function_tool
    async def ask_person() -> str:
        return await flows.step(wait_for_reply)

    agent = durable(agents.Agent("a", model=model_of(server), tools=[ask_person]))
    if is_clone:
        agent = agent.clone(tools=[ask_person])
    with pytest.raises(JobPaused, match="cannot be suspended"):
        in_job(lambda: run_whole(agent, "Hello"))
    assert len(server.requests) == 1


@pytest.mark.parametrize("duplicate", [lambda agent: agent, copy.copy, copy.deepcopy])
@pytest.mark.parametrize(
    ("name", "part"),
    [
        ("model", None),
        ("model", "small"),
        ("tools", [agents.function_tool(model_tool)]),
        ("handoffs", [agents.Agent("b")]),
    ],
)
def test_a_clone_has_the_very_parts_that_it_was_given(duplicate, name, part):
    agent = duplicate(durable(agents.Agent("a"), model_provider=DEFAULT).clone(model="large"))
    agent.instructions = "Be kind."
    clone = agent.clone(**{name: part})
    assert getattr(clone, name) is part
    assert clone.instructions == "Be kind."


def test_a_job_may_add_a_handoff_to_a_clone(server):
    refunds = []
    server.reply = hand_off_or_refund
    agent = durable(agents.Agent("a", model=model_of(server)))
    billing = agents.Agent("b", model=model_of(server), tools=[refund_tool(refunds, False)])

    async def output():
        clone = agent.clone(handoffs=[])
        clone.handoffs.append(billing)
        return (await run_whole(clone, "Hello")).final_output

    assert in_job(output) == "done"
    assert refunds == [900]


@pytest.mark.parametrize("owner", ["copy", "clone", "clone of the copy"])
def test_an_appended_tool_runs_once(server, owner):
    refunds = []
    server.reply = hand_off_or_refund
    agent = durable(agents.Agent("a", model=model_of(server)))
    if owner == "clone":
        agent = agent.clone(tools=[])
    agent.tools.append(refund_tool(refunds, False))
    if owner == "clone of the copy":
        agent = agent.clone()

    async def output():
        return (await run_whole(agent, "Hello")).final_output

    assert in_job(output) == "done"
    assert refunds == [900]


@pytest.mark.parametrize("named", ["itself", "default", "target", "handoff"])
def test_a_model_that_has_only_a_name_needs_a_provider(server, named):
    target = agents.Agent("b", model="small")
    agent = {
        "itself": target,
        "default": agents.Agent("b"),
        "target": agents.Agent("a", model=model_of(server), handoffs=[target]),
        "handoff": agents.Agent("a", model=model_of(server), handoffs=[agents.handoff(target)]),
    }[named]
    with pytest.raises(ConfigError, match=r"'b' .* model_provider="):
        durable(agent)


def test_a_job_asks_no_default_provider_for_the_model_of_a_clone(server):
    clone = durable(agents.Agent("a", model=model_of(server))).clone(model="small")
    with pytest.raises(ConfigError, match="model_provider="):
        in_job(lambda: run_whole(clone, "Hello"))
