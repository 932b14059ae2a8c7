"""The inputs of one batch, and the calls that one task starts, share no context variables."""

from __future__ import annotations

import asyncio
import random

import pytest

from holon_actors import Engine, flow
from holon_actors.serving import Batch, Call, Catalog, FlowServer
from tests.distributed.kit import run_cluster
from tests.support.visits import (
    VISITS,
    Order,
    visit,
    visit_and_wait,
    visit_async,
    visit_validated,
    visitors,
)


def server_of(engine, served):
    clock = asyncio.get_running_loop().time
    return FlowServer(Catalog({"visit": served}), engine, clock=clock, rng=random.Random(1))


@pytest.mark.parametrize(
    ("function", "isolation"),
    [
        (visit, "inline"),
        (visit, "thread"),
        (visit_async, "loop"),
        (visit_and_wait, "loop"),
        pytest.param(visit, "process", marks=pytest.mark.system),
        pytest.param(visit_and_wait, "process", marks=pytest.mark.system),
    ],
)
async def test_each_input_of_a_batch_starts_with_the_variables_of_the_caller(function, isolation):
    async with Engine() as engine:
        server = server_of(engine, flow(function, isolation=isolation))
        visit("caller")
        batch = Batch(["a", "b", "c"], seconds=60.0)
        answer = await server.answer(Call(flow="visit", input=batch, each=True))
    assert answer.value.results == ["caller a", "caller b", "caller c"]


async def test_what_a_validator_sets_reaches_its_flow_and_not_the_code_that_starts_calls():
    answers = []
    async with Engine() as engine:
        server = server_of(engine, flow(visit_validated, isolation="inline"))
        for name in "ab":
            if (
                execution := server.begin(Call(flow="visit", input=name), answers.append)
            ) is not None:
                await asyncio.wait([execution])
    assert [answer.value for answer in answers] == ["validator a", "validator b"]
    assert visitors.get() == ""


@pytest.mark.parametrize("function", VISITS)
def test_the_tasks_of_a_worker_share_no_variables(function):
    visiting, names = flow(function), [str(number) for number in range(20)]

    async def scenario(_sim, coordinator):
        assert [seen async for seen in coordinator.map(visiting, names)] == names

    run_cluster(scenario, [visiting], workers=1, slots=1)


def test_a_task_does_not_see_what_was_set_while_other_inputs_were_decoded():
    @flow
    def take(order: Order) -> str:
        return visit(order.name)

    async def scenario(_sim, coordinator):
        orders = [Order.model_construct(name=name) for name in "abcde"]
        assert [seen async for seen in coordinator.map(take, orders)] == list("abcde")

    run_cluster(scenario, [take], workers=1, slots=1)
