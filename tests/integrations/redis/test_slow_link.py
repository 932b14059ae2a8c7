"""A consumer whose link to a real Redis is slow, or has a single connection."""

from __future__ import annotations

import asyncio
from urllib.parse import urlsplit
from uuid import uuid4

import pytest

from holon_actors import flow
from holon_actors.integrations.redis import RedisStreamConsumer, clients
from tests.integrations.broker_link import BrokerLink
from tests.support.waiting import until


@pytest.fixture
def stream() -> str:
    return f"books-{uuid4().hex}"


def make_consumer(url, stream, function, **options):
    place = {"url": url, "stream": stream, "group": "g", "output": f"{stream}.out"}
    return RedisStreamConsumer(flow=function, format="bytes", **place, **options)


@pytest.mark.full
async def test_a_stop_writes_results_once_that_take_longer_than_the_socket_timeout(
    client, redis_url, stream, caplog
):
    has_run = asyncio.Event()
    pages = [b"%d" % number + b" " * 100_000 for number in range(160)]

    async def render(book: bytes) -> list[bytes]:
        has_run.set()
        return pages

    await client.xadd(stream, {"data": "book"})
    async with BrokerLink(urlsplit(redis_url).port, bytes_per_s=2_000_000) as link:
        url = f"redis://{link.address}?socket_timeout=4"
        async with make_consumer(url, stream, render, split=True):
            await has_run.wait()
    assert [fields[b"data"] for _, fields in await client.xrange(f"{stream}.out")] == pages
    assert (await client.xpending(stream, "g"))["pending"] == 0
    assert caplog.text == ""


async def test_a_stop_releases_entries_that_are_still_arriving_and_counts_no_attempt(
    client, redis_url, stream, caplog
):
    @flow(idempotent=False)
    async def measure(book: bytes) -> bytes:
        return b"%d" % len(book)

    link = BrokerLink(urlsplit(redis_url).port, bytes_per_s=100_000)
    async with link, make_consumer(f"redis://{link.address}", stream, measure):
        await client.xadd(stream, {"data": b"x" * 5_000_000})
        await until(lambda: link.response_bytes > 50_000)
    (pending,) = await client.xpending_range(stream, "g", "-", "+", 10)
    assert pending["times_delivered"] == 0
    assert caplog.text == ""


async def test_a_write_waits_for_the_only_connection(client, redis_url, stream, caplog):
    async def echo(book: bytes) -> bytes:
        await asyncio.sleep(0)  # The next read takes the connection meanwhile.
        return book

    await client.xadd(stream, {"data": "book"})
    async with make_consumer(f"{redis_url}?max_connections=1", stream, echo) as consumer:
        await until(lambda: consumer.counts["done"] == 1)
    assert caplog.text == ""


def test_a_large_write_is_cut_only_between_entries_and_keeps_their_order():
    additions = [("pages", {b"data": bytes([number]) * 100_000}, None) for number in range(25)]
    cluster_parts = list(clients._split_by_size(additions))
    assert [len(part) for part in cluster_parts] == [11, 11, 3]
    assert [addition for part in cluster_parts for addition in part] == additions
    commands = [((b"XADD", fields[b"data"]), {}) for _, fields, _ in additions]
    parts = list(clients._pack(commands, bytes))
    assert [part.command_count for part in parts] == [3] * 8 + [1]
    assert all(part.packed.count(b"XADD") == part.command_count for part in parts)
