"""The `openai` client calls examples/models, with stand-ins. tests/models has the real models."""

import asyncio
import os
import shutil
import signal
from pathlib import Path

import openai
import pytest

from tests.deploy.probing import running
from tests.examples.pages import REPOSITORY
from tests.support import web

pytestmark = pytest.mark.system

MAILBOX_SIZE = 16


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    folder = tmp_path_factory.mktemp("models")
    for source in (REPOSITORY / "examples/models", Path(__file__).with_name("model_stand_ins")):
        shutil.copytree(source, folder, dirs_exist_ok=True)
    with running("serve", str(folder / "api.py"), "--http=0") as server:
        yield server.said["http"]
        exit_code, log = server.end()
        assert exit_code == 0, log


@pytest.fixture
async def client(address):
    async with openai.AsyncOpenAI(base_url=f"{address}/v1", api_key="-", max_retries=0) as client:
        yield client


def to_request(prompt):
    return {"model": "any", "messages": [{"role": "user", "content": prompt}]}


async def complete(client, prompt):
    completion = await client.chat.completions.create(**to_request(prompt))
    return completion.choices[0].message.content


async def open_stream(client, prompt):
    return await client.chat.completions.create(**to_request(prompt), stream=True)


async def test_an_answer_arrives_whole_and_in_chunks(client):
    assert await complete(client, "お茶🍵") == "お茶🍵"
    choices = [chunk.choices[0] async for chunk in await open_stream(client, "お茶🍵")]
    assert [choice.delta.content for choice in choices] == ["お", "茶", "🍵", ""]
    assert [choice.delta.role for choice in choices] == ["assistant", None, None, None]
    assert choices[-1].finish_reason == "stop"


async def test_an_answer_that_is_cut_short_says_so(client):
    (choice,) = (await client.chat.completions.create(**to_request("tea"), max_tokens=2)).choices
    assert (choice.message.content, choice.finish_reason) == ("te", "length")


async def test_the_texts_of_a_request_are_embedded_in_order(client):
    response = await client.embeddings.create(model="any", input=["tea", "coffee"])
    assert [row.embedding for row in response.data] == [[3], [6]]


@pytest.mark.parametrize(("encoding", "sent"), [("float", [3]), ("base64", "AABAQA==")])
async def test_a_vector_has_the_encoding_that_was_asked_for(client, encoding, sent):
    response = await client.embeddings.create(model="any", input="tea", encoding_format=encoding)
    assert response.data[0].embedding == sent


async def test_a_stream_may_ask_for_the_usage_of_tokens(client):
    options = {"stream": True, "stream_options": {"include_usage": True}}
    chunks = await client.chat.completions.create(**to_request("tea"), **options)
    assert "".join([chunk.choices[0].delta.content async for chunk in chunks]) == "tea"


async def test_a_bad_request_is_rejected_and_the_model_stays(client):
    pid = await complete(client, "pid")
    for call in (complete, open_stream):
        with pytest.raises(openai.BadRequestError) as raised:
            await call(client, "too long")
        assert raised.value.body["detail"] == "the prompt is too long"
    with pytest.raises(openai.UnprocessableEntityError) as raised:
        await client.chat.completions.create(**to_request("tea"), top_p=0.5)
    assert "top_p" in raised.value.body["detail"]
    assert await complete(client, "pid") == pid


async def test_a_full_model_responds_with_429_and_a_hang_up_frees_it(client):
    async with await open_stream(client, "never end"):
        calls = [asyncio.create_task(complete(client, "tea")) for _ in range(MAILBOX_SIZE + 1)]
        (rejected,), waiting = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        assert isinstance(rejected.exception(), openai.RateLimitError)
        with pytest.raises(openai.RateLimitError):
            await open_stream(client, "tea")
    assert await asyncio.gather(*waiting) == ["tea"] * MAILBOX_SIZE


async def test_a_client_that_stops_reading_does_not_hold_the_model(client):
    async with await open_stream(client, "flood"):
        assert await complete(client, "tea") == "tea"


async def test_a_killed_process_fails_its_stream_and_is_replaced(client, address):
    async with await open_stream(client, "never end") as chunks:
        pid = (await anext(chunks)).choices[0].delta.content
        os.kill(int(pid), signal.SIGKILL)
        with pytest.raises(openai.APIConnectionError):
            async for _ in chunks:
                pass
    assert await complete(client, "pid") != pid
    assert web.get(f"{address}/works") == (200, '"ok"')
