"""Fields with the hint `Iterable[...]` on their way to a server or a worker, and back."""

from collections.abc import Iterable

import pytest
from pydantic import BaseModel

from holon_actors import flow
from holon_actors.distributed import Coordinator, Worker
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpClient, HttpServer

pytestmark = pytest.mark.system


class Numbers(BaseModel):
    items: Iterable[int]


@flow
def twice(numbers: Numbers) -> Numbers:
    return Numbers(items=[*numbers.items, *numbers.items])


@pytest.mark.parametrize("given", [lambda: {"items": [1, 2]}, lambda: Numbers(items=[1, 2])])
async def test_http_passes_all_items_both_ways(given):
    async with HttpServer(port=0, flows=[twice]) as server, HttpClient(server.address) as client:
        assert await client.call("/twice", given()) == {"items": [1, 2, 1, 2]}


@pytest.mark.parametrize("given", [lambda: {"items": [1, 2]}, lambda: Numbers(items=[1, 2])])
async def test_grpc_passes_all_items_both_ways(given):
    async with GrpcServer(port=0, flows=[twice]) as server, GrpcClient(server.address) as client:
        assert await client.call("twice", given()) == {"items": [1, 2, 1, 2]}


@pytest.mark.parametrize("given", [lambda: {"items": [1, 2]}, lambda: Numbers(items=[1, 2])])
async def test_a_coordinator_passes_all_items_both_ways(given):
    worker = Worker(bind="tcp://127.0.0.1:0", flows=[twice])
    async with worker, Coordinator(workers=[worker.endpoint or ""]) as coordinator:
        assert (await coordinator.execute(twice, given())).items == [1, 2, 1, 2]
