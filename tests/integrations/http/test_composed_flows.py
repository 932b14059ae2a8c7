"""Served flows whose upload or stream is behind a combinator or a decorator."""

import functools
import json
from collections.abc import Iterator

import aiohttp
import pytest

from holon_actors import flow, flows
from holon_actors.integrations.http import HttpServer, UploadFile


def words(text: str) -> Iterator[str]:
    yield from text.split()


def upper(items):
    for item in items:
        yield item.upper()


async def upper_async(items):
    for item in items:
        yield item.upper()


async def post(served, **request):
    async with (
        HttpServer(port=0, flows={"/call": served}) as server,
        aiohttp.ClientSession() as http,
        http.post(f"{server.address}/call", **request) as response,
    ):
        return response.status, await response.text()


@pytest.mark.parametrize(
    ("change", "body"),
    [(upper, '"GREEN""TEA"'), (upper_async, '"GREEN""TEA"'), (list, '["green","tea"]')],
)
async def test_a_decorated_generator_streams_if_the_call_returns_a_generator(change, body):
    def decorator(function):
        @functools.wraps(function)
        def wrapper(text):
            return change(function(text))

        return wrapper

    status, text = await post(flow(decorator(words)), json="green tea")
    assert (status, "".join(text.split())) == (200, body)


async def test_each_branch_gets_the_upload_of_a_flow_without_a_route():
    def size(file: UploadFile) -> int:
        return len(file.read())

    def name(file: UploadFile) -> str:
        return file.filename

    form = aiohttp.FormData()
    form.add_field("file", b"abc", filename="notes.txt")
    status, text = await post(flows.parallel([size, name, size]), data=form)
    assert (status, json.loads(text)) == (200, [3, "notes.txt", 3])
