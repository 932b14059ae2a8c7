"""Tensors with actors, clusters, jobs and entities."""

import asyncio
from dataclasses import dataclass, field

import pytest
import torch

from holon_actors import (
    Actor,
    ActorSystem,
    Coordinator,
    DurableEngine,
    Entity,
    Remote,
    Worker,
    flow,
    flows,
    handler,
    remotable,
)
from holon_actors.distributed.packed import pack_or_pickle, unpack
from holon_actors.distributed.worker.batch_results import BatchResults
from holon_actors.testing import TestEngine


@remotable
class Trainer(Actor):
    def started(self):
        self.layer = torch.nn.Linear(200, 200)
        self.layer.weight.data.zero_()

    @handler
    def weights(self):
        return self.layer.state_dict()

    @handler
    def step(self) -> None:
        self.layer.weight.data += 1


@pytest.mark.parametrize("place", ["loop", "thread", "process"])
async def test_a_reply_has_the_weights_as_they_were_when_it_was_returned(place):
    async with (
        ActorSystem("host", bind="tcp://127.0.0.1:0") as host,
        ActorSystem("app", ask_timeout=90) as system,
    ):
        dispatchers = {
            "loop": Remote(host.endpoint),
            "thread": Remote(host.endpoint, dispatcher="thread"),
            "process": "process",
        }
        trainer = system.spawn(Trainer, dispatcher=dispatchers[place])
        messages = [Trainer.weights(), Trainer.step()] * 10
        asks = [asyncio.wrap_future(trainer.ask_future(message)) for message in messages]
        states = (await asyncio.gather(*asks))[::2]
    assert [state["weight"].unique().item() for state in states] == list(range(10))


@flow
def double(rows: torch.Tensor) -> torch.Tensor:
    return rows * 2


@flow
def label(index: int) -> str:
    return {0: "cat"}[torch.tensor(index)]


@pytest.fixture
async def cluster():
    worker = Worker(flows=[double, label], bind="tcp://127.0.0.1:0", heartbeat=30)
    async with worker, Coordinator([worker.endpoint], heartbeat=30) as coordinator:
        yield coordinator


@pytest.mark.parametrize("slice_size", [7, None])
async def test_a_cluster_cuts_a_tensor_and_joins_the_results(cluster, slice_size):
    rows = torch.rand(100, 3)
    doubled = await cluster.execute(double, rows, partition="rows", slice_size=slice_size)
    assert torch.equal(doubled, rows * 2)


async def test_a_tensor_in_an_error_arrives_as_text(cluster):
    with pytest.raises(KeyError) as caught:
        await cluster.execute(label, 5)
    (key,) = caught.value.args
    assert repr(key) == "tensor(5)"
    assert not isinstance(key, torch.Tensor)


def test_a_value_with_a_tensor_is_pickled_for_dask_and_ray():
    bias = torch.nn.Parameter(torch.ones(2))
    bias.no_weight_decay = True
    first, tied, dtype = unpack(pack_or_pickle([bias, bias, torch.qint8]))
    assert (first.no_weight_decay, first is tied, dtype) == (True, True, torch.qint8)

    keep = BatchResults(None, is_plain=False, may_pickle=True).new_keeper()
    (result,) = unpack(keep(bias).data)
    assert result.no_weight_decay


@flow(durable=True)
async def quadruple(rows: torch.Tensor) -> torch.Tensor:
    return await flows.step(double, await flows.step(double, rows))


async def test_a_job_stores_tensors_as_the_inputs_and_results_of_its_steps(tmp_path):
    url = f"sqlite:///{tmp_path}/jobs.db"
    async with DurableEngine(url, flows=[quadruple]) as engine:
        await (await engine.submit(quadruple, torch.ones(2, dtype=torch.bfloat16), id="one"))
    async with DurableEngine(url) as client:
        result = await client.job("one")
    assert (result.dtype, result.tolist()) == (torch.bfloat16, [4, 4])


@dataclass
class Taste:
    liked: list[list[float]] = field(default_factory=list)

    def __post_init__(self):
        self.total = torch.tensor(self.liked).reshape(-1, 4).sum(0)


class User(Entity[Taste]):
    def receive(self, vector: list[float], sender: object) -> int:
        self.state.liked.append(vector)
        self.state.total = self.state.total + torch.tensor(vector)
        return len(self.state.liked)


def test_an_entity_may_keep_a_derived_tensor_up_to_date():
    vectors = torch.rand(60, 4, generator=torch.Generator().manual_seed(1)).tolist()
    with TestEngine(entities=[User]) as engine:
        counts = [engine.ref(User, "ada").ask(vector) for vector in vectors]
    assert counts == list(range(1, 61))
