"""A concurrent `map` or `filter` takes the next item before its flow has used the last."""

from collections.abc import Iterable
from itertools import groupby

import pytest

from holon_actors import Engine, FlowInputError, flow, flows


def size(pair):
    return len(list(pair[1]))


async def size_async(pair):
    return size(pair)


async def listed(batch):
    return list(batch)


def batches():
    batch = []
    for number in range(3):
        batch.append(number)
        yield batch
        batch.clear()


@pytest.mark.parametrize("each", [size, size_async, flow(size, isolation="thread")])
async def test_the_groups_of_groupby_stay_whole(each):
    async with Engine() as engine:
        assert await engine.execute(flow(groupby) | flows.map(each), "aabbc") == [2, 2, 1]


def named_size(key: str, group: Iterable[str]):
    return key, len(list(group))


async def named_size_async(key, group):
    return named_size(key, group)


@pytest.mark.parametrize(
    "function", [named_size, named_size_async, flow(named_size, isolation="thread")]
)
async def test_the_groups_of_groupby_stay_whole_when_an_engine_validates_them(function):
    async with Engine() as engine:
        assert await engine.execute(flows.map(function), groupby("aab")) == [("a", 2), ("b", 1)]


async def test_an_array_that_is_refilled_and_yielded_again_is_an_error():
    def chunks():
        chunk = bytearray(1)
        for chunk[0] in range(2):
            yield chunk

    with pytest.raises(FlowInputError, match="yield a new object"):
        await flows.map(listed)(chunks())


@pytest.mark.parametrize("combinator", [flows.map, flows.filter])
async def test_an_item_that_is_refilled_and_yielded_again_is_an_error(combinator):
    with pytest.raises(FlowInputError, match="yield a new object"):
        await combinator(listed)(batches())


async def test_a_constant_item_may_come_again(caplog):
    settings = [1]
    assert await flows.map(listed)(settings for _ in range(2)) == [[1], [1]]
    assert not caplog.messages


async def test_a_flow_in_threads_may_change_its_own_items(caplog):
    marked = flows.map(flow(lambda row: row.update(done=True), isolation="thread"))
    async with Engine() as engine:
        await engine.execute(marked, ({"at": at} for at in range(200)))
    assert not caplog.messages


async def test_an_object_with_an_identity_may_change_and_come_again():
    class Client:
        calls = 0

    def clients(client):
        for _ in range(3):
            client.calls += 1
            yield client

    async def call(client):
        return client

    client = Client()
    assert await flows.map(call)(clients(client)) == [client] * 3
