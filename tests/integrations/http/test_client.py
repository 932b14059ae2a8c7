"""What callers get from `HttpClient` when the other side is not what it should be."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from holon_actors import ConfigError, flow
from holon_actors.integrations.http import (
    HttpCallError,
    HttpClient,
    HttpServer,
    HttpServerUnreachable,
)
from tests.integrations.grpc.certificates import make_certificates
from tests.support.loops import results_on_new_loops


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


@pytest.mark.system
async def test_a_client_checks_its_server_and_shows_a_certificate_of_its_own(
    tmp_path: Path,
) -> None:
    make_certificates(tmp_path)
    serving = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=tmp_path / "ca.pem")
    serving.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    serving.verify_mode = ssl.CERT_REQUIRED
    calling = ssl.create_default_context(cafile=tmp_path / "ca.pem")
    calling.load_cert_chain(tmp_path / "client.pem", tmp_path / "client.key")
    for context in (serving, calling):
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the authority names no use of its key
    async with HttpServer(flows=[len], tls=serving) as server:
        async with HttpClient(server.address, tls=calling) as client:
            assert await client.call("/len", "abc") == 3
        async with HttpClient(server.address) as client:
            with pytest.raises(HttpServerUnreachable, match="CERTIFICATE_VERIFY_FAILED"):
                await client.call("/len", "abc")


def test_tls_for_an_address_without_it_is_refused() -> None:
    with pytest.raises(ConfigError, match="https://"):
        HttpClient("http://127.0.0.1:1", tls=ssl.create_default_context())


@pytest.mark.slow
async def test_a_client_serves_one_event_loop_after_another_and_keeps_none() -> None:
    async with HttpServer(flows={"negative": flow(lambda n: -n)}) as server:
        client = HttpClient(server.address)
        results = await asyncio.to_thread(
            results_on_new_loops, lambda n: client.call("negative", n)
        )
    assert results == [0, -1, -2]


@pytest.mark.slow
async def test_more_than_a_hundred_open_streams_do_not_hold_up_each_other() -> None:
    @flow
    async def endless(n: int) -> AsyncIterator[int]:
        yield n
        await asyncio.Event().wait()

    async with HttpServer(flows=[endless]) as server, HttpClient(server.address) as client:
        streams = [client.stream("endless", n) for n in range(101)]
        assert [await anext(each) for each in streams] == list(range(101))
        for each in streams:
            await each.aclose()
