"""What callers get from `HttpClient` when the other side is not what it should be."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from holon_actors import flow
from holon_actors.integrations.http import HttpCallError, HttpClient, HttpServer


@flow
async def count(n: int) -> AsyncIterator[int]:
    for number in range(n):
        yield number


async def test_an_answer_that_is_no_json_is_an_error_of_the_call() -> None:
    async with HttpServer(flows=[count]) as server, HttpClient(server.address) as client:
        with pytest.raises(HttpCallError, match=r"not JSON.*application/x-ndjson") as caught:
            await client.call("/count", 3)
    assert caught.value.status == 200


async def test_names_may_have_characters_that_mean_something_in_addresses() -> None:
    names = ("what? 100%", "a#b", "über/alles", "%41")
    async with (
        HttpServer(flows=dict.fromkeys(names, len)) as server,
        HttpClient(server.address) as client,
    ):
        for name in names:
            assert await client.call(name, "abc") == 3
