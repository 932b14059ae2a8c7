"""Agents of pydantic-ai in jobs, and the options of `HolonDurability`."""

import asyncio
import logging
import math
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from pydantic import BaseModel, Field
from pydantic_ai import (
    Agent,
    BinaryContent,
    CancellationToken,
    FunctionToolset,
    ModelHTTPError,
    ModelResponse,
    RunContext,
    RunUsage,
    TextPart,
    Tool,
    ToolCallPart,
    ToolReturn,
    UserError,
)
from pydantic_ai.capabilities import UseThreadExecutor
from pydantic_ai.exceptions import ModelRateLimitError
from pydantic_ai.mcp import MCPToolset
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.models.test import TestModel as FixedModel
from pydantic_ai.models.wrapper import WrapperModel
from pydantic_ai.providers.openai import OpenAIProvider
from pydantic_ai.toolsets import DynamicToolset
from servers import CounterServer, Failure, ModelServer

from holon_actors import ConfigError, current_call, flow, flows, testing
from holon_actors.durable import DurableEngine
from holon_actors.flows.probe import active_probe
from holon_actors.integrations.pydantic_ai import HolonDurability, clock


def run(agent):
    """Return the output of an agent's job, and the names of its steps."""

    async def job() -> str:
        return (await agent.run("Hello")).output

    with testing.TestEngine([flow(job, durable=True)]) as engine:
        return engine.execute("job"), [step.name for step in engine.steps]


def test_a_model_that_cannot_stream_is_retried_and_keeps_its_error():
    def model(messages, info):
        if current_call().attempt < 3:
            raise ModelHTTPError(503, "model")
        return ModelResponse([TextPart("done")])

    def agent(retries):
        durability = HolonDurability(model_options={"retries": retries})
        return Agent(FunctionModel(model), name="a", capabilities=[durability])

    assert run(agent(2))[0] == "done"
    with pytest.raises(ModelHTTPError) as raised:
        run(agent(1))
    assert raised.value.status_code == 503
    with pytest.raises(ConfigError):
        agent(-1)


def test_a_tool_has_its_own_options_in_a_job_and_none_outside():
    def flaky() -> int:
        return 1 // (current_call().attempt - 1)

    tool = Tool(flaky, metadata={"holon": {"retries": 1}})
    agent = Agent("test", name="a", tools=[tool], capabilities=[HolonDurability()])
    assert run(agent)[0] == '{"flaky":1}'
    with pytest.raises(ZeroDivisionError):
        agent.run_sync("Hello")


def test_the_calls_of_an_mcp_server_are_steps():
    toolset = MCPToolset(Path(__file__).with_name("mcp_server.py"), id="shop")
    agent = Agent("test", name="a", toolsets=[toolset], capabilities=[HolonDurability()])
    output, steps = run(agent)
    assert "24 euros" in output
    assert "a__mcp_server__shop.call_tool" in steps


def test_a_resume_token_is_the_name_of_an_event():
    tokens = []

    async def ask(token):
        tokens.append(token)

    @flow(durable=True)
    async def job():
        waiter = HolonDurability().external_event_waiter()
        return await waiter.wait("approval", ask=ask, timeout=timedelta(days=3))

    with testing.TestEngine([job]) as engine:
        handle = engine.submit(job)
        engine.advance("2d")
        engine.send_event(handle.id, *tokens, {"approved": True})
        assert handle.result() == {"approved": True}
        with pytest.raises(Exception, match="'approval' has timed out"):
            engine.execute(job)


def echo(messages, info):
    return ModelResponse([TextPart(messages[0].instructions or str(messages[0].parts[0].content))])


def test_sync_instructions_and_validators_run_with_a_model_that_overrides_the_default():
    durability = HolonDurability()
    agent = Agent("test", name="a", instructions=lambda: "be brief", capabilities=[durability])
    agent.output_validator(lambda output: output.upper())
    durability.register_model("echo", FunctionModel(echo))
    with agent.override(model="echo"):
        assert run(agent)[0] == "BE BRIEF"


def test_a_sync_tool_keeps_the_threads_that_it_has_without_a_job():
    async def run(executor):
        def thread() -> str:
            return threading.current_thread().name

        own = [UseThreadExecutor(executor)] if executor else []
        agent = Agent("test", name="a", tools=[thread], capabilities=[*own, HolonDurability()])

        @flow(durable=True)
        async def ask():
            return (await agent.run("?")).output

        async with DurableEngine(":memory:", [ask]) as engine:
            return await engine.execute(ask)

    assert "AnyIO worker" in asyncio.run(run(None))
    with ThreadPoolExecutor(thread_name_prefix="own") as executor:
        assert "own_0" in asyncio.run(run(executor))


def test_concurrent_runs_with_prompts_of_several_parts_keep_their_answers_in_another_order():
    agent = Agent(FunctionModel(echo), name="a", capabilities=[HolonDurability()])
    images = [BinaryContent(data, media_type="image/png") for data in (b"1", b"2")]
    prompts = [[text, image] for text in "ab" for image in images]

    @flow(durable=True)
    async def job():
        prompts.reverse()
        results = await asyncio.gather(*map(agent.run, prompts))
        await flows.sleep("1d")
        return [each.output for each in results]

    with testing.TestEngine([job]) as engine:
        assert engine.execute(job) == list(map(str, prompts))


def test_the_usage_of_agents_that_tools_run_counts_once_also_after_a_replay():
    inner = Agent("test", name="inner")

    async def first(ctx: RunContext) -> str:
        return (await inner.run("one", usage=ctx.usage)).output

    async def second(ctx: RunContext) -> str:
        return (await inner.run("two words", usage=ctx.usage)).output

    durability = HolonDurability(stream=False)
    agent = Agent("test", name="a", tools=[first, second], capabilities=[durability])
    seen = []

    @flow(durable=True)
    async def job():
        result = await agent.run("Hello")
        seen.append(result.usage)
        await flows.sleep("1d")

    with testing.TestEngine([job]) as engine:
        engine.execute(job)
    expected = agent.run_sync("Hello").usage
    assert expected.requests == 4
    assert len(seen) > 1
    assert seen == [expected] * len(seen)


@pytest.mark.parametrize(("failures", "requests"), [(1, 4), (2, 3)])
def test_the_usage_of_a_tool_s_failed_attempts_counts(failures, requests):
    inner = Agent("test", name="inner")

    async def ask(ctx: RunContext) -> str:
        await inner.run("one", usage=ctx.usage)
        if current_call().attempt <= failures:
            raise ConnectionError
        return "found"

    durability = HolonDurability(stream=False, tool_options={"retries": 1})
    agent = Agent("test", name="a", tools=[ask], capabilities=[durability])

    @flow(durable=True)
    async def job():
        usage = RunUsage()
        with suppress(ConnectionError):
            await agent.run("Hello", usage=usage)
        await flows.sleep("1d")
        return usage.requests

    with testing.TestEngine([job]) as engine:
        assert engine.execute(job) == requests


class Measured(BaseModel):
    value: Any


@pytest.mark.parametrize("holder", [dict, Measured])
@pytest.mark.parametrize("value", [math.inf, [-math.inf, {"mean": math.nan}, None]])
def test_infinity_and_nan_in_the_result_of_a_tool_are_kept(value, holder):
    def measure():
        return ToolReturn(holder(value=value), metadata=value)

    agent = Agent("test", name="meter", tools=[measure], capabilities=[HolonDurability()])

    @flow(durable=True)
    async def job():
        result = await agent.run("measure")
        await flows.sleep("1d")
        (part,) = result.all_messages()[2].parts
        return repr([part.content, part.metadata])

    with testing.TestEngine([job]) as engine:
        assert engine.execute(job) == repr([{"value": value}, value])


class Customer(BaseModel):
    first_name: str = Field(serialization_alias="firstName")


@pytest.mark.parametrize("wrap", [list, ToolReturn, lambda v: {"kind": "tool-return", "v": v}])
@pytest.mark.parametrize(
    "value", [Customer(first_name="Ada"), b"abc", BinaryContent(b"a", media_type="a/b")]
)
def test_the_model_gets_the_same_result_of_a_tool_as_without_a_job(value, wrap):
    def find():
        return wrap([value])

    agent = Agent("test", name="finder", tools=[find], capabilities=[HolonDurability()])

    async def job():
        (part,) = (await agent.run("find")).all_messages()[2].parts
        return [part.model_response_str(), [file.data for file in part.files]]

    expected = asyncio.run(job())
    with testing.TestEngine([flow(job, durable=True)]) as engine:
        assert engine.execute("job") == expected


def test_the_error_of_a_provider_keeps_both_of_its_classes():
    async def job() -> bool:
        try:
            await agent.run("Hello")
        except ModelHTTPError as error:
            return isinstance(error, ModelRateLimitError) and error.status_code == 429
        return False

    with ModelServer(lambda request: Failure(429)) as server:
        model = OpenAIChatModel("m", provider=OpenAIProvider(openai_client=server.client()))
        agent = Agent(model, name="a", capabilities=[HolonDurability()])
        with testing.TestEngine([flow(job, durable=True)]) as engine:
            assert engine.execute("job")


def limited_model(times, retry_after):
    """Return a model whose first request gets a 429."""

    def respond(messages, info):
        times.append(flows.now())
        if current_call().attempt == 1:
            raise ModelHTTPError(429, "model", headers={"retry-after": retry_after})
        return ModelResponse([TextPart("done")])

    return FunctionModel(respond)


@pytest.mark.parametrize("options", [{}, {"retry_on": ModelHTTPError}, {"timeout": 30}])
@pytest.mark.parametrize(("retry_after", "wait_s"), [("90", 90), ("86400", 3600), ("soon", 0)])
def test_a_retry_waits_as_long_as_the_provider_asks_up_to_an_hour(retry_after, wait_s, options):
    times = []
    durability = HolonDurability(model_options={"retries": 1, **options})
    agent = Agent(limited_model(times, retry_after), name="a", capabilities=[durability])
    assert run(agent)[0] == "done"
    first, second = times
    assert (second - first).total_seconds() == pytest.approx(wait_s, abs=1)


def test_a_retry_of_several_models_waits_for_the_first_that_is_available():
    times = []
    model = FallbackModel(limited_model(times, "90"), limited_model(times, "30"))
    agent = Agent(model, name="a", capabilities=[HolonDurability(model_options={"retries": 1})])
    assert run(agent)[0] == "done"
    assert (times[-1] - times[0]).total_seconds() == pytest.approx(30, abs=1)


def test_retry_after_does_not_override_retry_on():
    durability = HolonDurability(model_options={"retries": 1, "retry_on": KeyError})
    with pytest.raises(ModelHTTPError):
        run(Agent(limited_model([], "1"), name="a", capabilities=[durability]))


def weather() -> str:
    return "sunny"


@flow
async def save(messages: bytes) -> None: ...


async def by_run(agent, history):
    return await agent.run("Hello", message_history=history)


async def by_run_stream(agent, history):
    async with agent.run_stream("Hello", message_history=history) as result:
        await result.get_output()
    return result


async def by_iter(agent, history):
    async with agent.iter("Hello", message_history=history) as agent_run:
        async for _ in agent_run:
            pass
    return agent_run.result


@pytest.mark.parametrize("stream", [True, False])
@pytest.mark.parametrize("ask", [by_run, by_run_stream, by_iter])
def test_a_replay_has_the_same_messages_and_every_run_has_its_own_id(ask, stream):
    durability = HolonDurability(stream=stream)
    agent = Agent(
        "test", name="a", system_prompt="Be brief.", tools=[weather], capabilities=[durability]
    )
    replays = []

    @flow(durable=True)
    async def chat() -> list[str]:
        first, other = await asyncio.gather(ask(agent, None), ask(agent, None))
        await flows.sleep("1h")
        second = await ask(agent, first.all_messages())
        await save(second.all_messages_json())
        replays.append(second.all_messages_json())
        await flows.sleep("1h")
        return [result.all_messages()[-1].run_id for result in (first, other, second)]

    with testing.TestEngine([chat]) as engine:
        run_ids = engine.execute(chat)
        assert len(replays) > 1
        assert len(set(replays)) == 1
        assert len({*run_ids, *engine.execute(chat)}) == 6


def test_the_timeout_of_a_run_counts_the_time_that_its_job_was_not_in_memory():
    agent = Agent("test", name="a", tools=[weather], capabilities=[HolonDurability()])
    deadlines = []

    @agent.instructions
    def note_deadline(ctx: RunContext) -> str:
        deadlines.append(ctx.deadline)
        return ""

    @flow(durable=True)
    async def job():
        await agent.run("Hello", timeout=600)
        await flows.sleep("1d")

    with testing.TestEngine([job]) as engine:
        engine.execute(job)
    assert len(deadlines) > 2
    assert len(set(deadlines)) == 1


def test_without_the_private_clock_an_agent_still_runs_and_the_log_names_the_library(
    monkeypatch, caplog
):
    monkeypatch.delattr("pydantic_ai._utils.override_now_utc")
    clock._find_override.cache_clear()
    try:
        assert run(Agent("test", name="a", capabilities=[HolonDurability()]))[0]
    finally:
        clock._find_override.cache_clear()
    (error,) = [record for record in caplog.records if record.levelno == logging.ERROR]
    assert "override_now_utc, which pydantic-ai-slim 2." in error.getMessage()


def is_refusal(response: ModelResponse) -> bool:
    return "cannot" in response.text


@pytest.mark.parametrize("wrap", [WrapperModel, lambda model: model])
def test_a_fallback_model_rejects_a_response_and_only_the_accepted_text_is_emitted(wrap):
    small = FixedModel(custom_output_text="I cannot help.")
    large = FixedModel(custom_output_text="Try green tea.")
    model = wrap(FallbackModel(small, large, fallback_on=is_refusal))
    agent = Agent(model, name="a", capabilities=[HolonDurability()])

    @flow(durable=True)
    async def job() -> str:
        result = await agent.run("Which tea?")
        await flows.sleep("1d")
        return result.output

    with testing.TestEngine([job]) as engine:
        handle = engine.submit(job)
        assert handle.result() == "Try green tea."
        assert [output.value for output in handle.stream()] == ["Try green tea."]


def count_twice(messages, info):
    parts = [part for message in messages for part in message.parts]
    counts = [part.content for part in parts if getattr(part, "outcome", "") == "success"]
    if len(counts) < 2:
        return ModelResponse([ToolCallPart("count", {})])
    return ModelResponse([TextPart(" ".join(map(str, counts)))])


def counting_agent(toolset):
    model = FunctionModel(count_twice)
    return Agent(model, name="a", toolsets=[toolset], capabilities=[HolonDurability()])


def shared_toolset(url):
    return MCPToolset(url, id="counter", include_instructions=True)


def toolset_with_a_token(url):
    async def headers(ctx):
        assert not flows.in_durable_function()
        return {"authorization": "token"}

    return MCPToolset(url, id="counter", headers=headers)


def toolset_of_a_factory(url):
    return DynamicToolset(lambda ctx: MCPToolset(url), id="counter", per_run_step=False)


@pytest.mark.parametrize("toolset", [shared_toolset, toolset_with_a_token, toolset_of_a_factory])
def test_a_run_has_one_mcp_session_which_is_closed_at_its_end(toolset):
    async def main(server):
        agent = counting_agent(toolset(server.url))

        @flow(durable=True)
        async def job() -> str:
            return (await agent.run("Count")).output

        async with DurableEngine(":memory:", [job]) as engine:
            for _ in range(2):
                assert await engine.execute(job) == "1 2"
                await asyncio.to_thread(server.wait_for_closed_session)

    with CounterServer() as server:
        asyncio.run(main(server))


def test_a_job_that_leaves_memory_within_a_run_closes_its_mcp_session_and_opens_another(tmp_path):
    async def main(server):
        agent = counting_agent(shared_toolset(server.url))
        is_waiting = asyncio.Event()

        @agent.instructions
        async def wait_after_the_first_call(ctx: RunContext) -> str:
            if ctx.run_step == 2:
                await flows.record("waiting", note_waiting)
                await flows.wait_for_event("continue")
            return ""

        async def note_waiting() -> None:
            is_waiting.set()

        @flow(durable=True)
        async def job() -> str:
            return (await agent.run("Count")).output

        async with DurableEngine(store, [job]) as engine:
            await engine.submit(job, id="job")
            await is_waiting.wait()
        await asyncio.to_thread(server.wait_for_closed_session)
        async with DurableEngine(store, [job]) as engine:
            await engine.send_event("job", "continue")
            assert await engine.job("job") == "1 1"

    store = f"sqlite:///{tmp_path}/jobs.db"
    with CounterServer() as server:
        asyncio.run(main(server))


def test_a_retry_opens_a_new_session_if_the_mcp_server_has_lost_the_old_one():
    async def main(server):
        agent = counting_agent(shared_toolset(server.url))

        @flow(durable=True)
        async def job() -> str:
            return (await agent.run("Count")).output

        async with DurableEngine(":memory:", [job]) as engine:
            assert await engine.execute(job) == "1 1"

    with CounterServer() as server:
        server.loses_sessions = True
        asyncio.run(main(server))


def in_tool_of_clone(tool):
    """Run a function as an async tool of an OpenAI agent's clone.

    Returns its result, and the text that it has emitted.
    """

    async def job() -> str:
        return await active_probe.get().open_step("tool", "1", tool, tool)

    with testing.TestEngine([flow(job, durable=True)]) as engine:
        handle = engine.submit("job")
        return handle.result(), "".join(output.value for output in handle.stream())


def price() -> int:
    return 24


async def output_of_run(agent, **options):
    return (await agent.run("Hello", **options)).output


async def output_of_stream(agent, **options):
    async with agent.run_stream("Hello", **options) as stream:
        return await stream.get_output()


@pytest.mark.parametrize("read_output", [output_of_run, output_of_stream])
@pytest.mark.parametrize(
    ("option", "make_value"),
    [
        ("model", lambda: FixedModel(custom_output_text="from another model")),
        ("toolsets", lambda: [FunctionToolset([price])]),
        ("toolsets", lambda: [DynamicToolset(lambda ctx: FunctionToolset([price]))]),
        ("cancellation_token", CancellationToken),
    ],
)
def test_a_run_adds_what_cannot_be_recorded_in_a_clones_tool_but_not_in_a_job(
    option, make_value, read_output
):
    agent = Agent("test", name="a", capabilities=[HolonDurability()])

    async def run_agent() -> str:
        return await read_output(agent, **{option: make_value()})

    output = asyncio.run(run_agent())
    # pydantic-ai passes a model's events to the handler only in a recorded request.
    is_emitted = read_output is output_of_stream and option != "model"
    assert in_tool_of_clone(run_agent) == (output, output if is_emitted else "")
    with testing.TestEngine([flow(run_agent, durable=True)]) as engine, pytest.raises(UserError):
        engine.execute("run_agent")


@pytest.mark.parametrize("read_output", [output_of_run, output_of_stream])
@pytest.mark.parametrize("waits", [True, False])
def test_an_agent_within_a_clones_tool_runs_once_and_streams_only_if_asked(waits, read_output):
    effects = []

    class NotingModel(WrapperModel):
        def request(self, *args):
            effects.append("request")
            return super().request(*args)

        def request_stream(self, *args):
            effects.append("stream")
            return super().request_stream(*args)

    async def reserve() -> str:
        effects.append("reserve")
        return "seat"

    model = NotingModel(FixedModel())
    agent = Agent(model, name="a", tools=[reserve], capabilities=[HolonDurability()])

    async def tool() -> str:
        output = await read_output(agent)
        if waits:
            await flows.sleep("1h")
        return output

    output = '{"reserve":"seat"}'
    request, emitted = ("stream", output) if read_output is output_of_stream else ("request", "")
    assert in_tool_of_clone(tool) == (output, emitted)
    assert effects == [request, "reserve", request]


def test_a_clones_tool_that_waits_shows_an_agents_text_once_through_a_flow():
    agent = Agent(
        FixedModel(custom_output_text="draft"), name="a", capabilities=[HolonDurability()]
    )

    @flow
    async def show(text: str) -> None:
        flows.emit(text)

    async def tool() -> str:
        await show(await output_of_run(agent))
        await flows.sleep("1h")
        return "sent"

    assert in_tool_of_clone(tool) == ("sent", "draft")
