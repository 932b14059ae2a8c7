"""A step runs only on an engine that has its labels."""

import pytest

from holon_actors import ConfigError, DurableEngine, flow, flows
from holon_actors.durable import JobPaused
from tests.durable.kit import simulated


@flow(requires="eu")
async def save(row=None):
    return "saved"


STEPS = {"save": save}


@flow(durable=True)
async def direct():
    return await save()


@flow(durable=True)
async def nested():
    return await direct()


@flow(durable=True, requires="eu")
async def labelled():
    return await save()


@flow(durable=True)
async def through_child():
    return await flows.child(save)(1)


@flow(durable=True)
async def through_submit():
    return await flows.submit(save, 1)


@flow(durable=True)
async def through_table():
    return await STEPS["save"]()


@pytest.mark.parametrize("job", [direct, nested, flow(direct | str, name="piped")])
async def test_an_engine_does_not_start_without_the_label_of_a_named_step(job):
    with pytest.raises(ConfigError, match=r"'save' requires eu.* function 'direct'"):
        await DurableEngine(":memory:", [job]).start()
    async with DurableEngine(":memory:", [job], labels="eu") as engine:
        assert await engine.execute(job) == "saved"


@pytest.mark.parametrize("job", [labelled, through_child, through_submit])
async def test_a_step_that_runs_elsewhere_needs_no_label_here(job):
    async with DurableEngine(":memory:", [job]) as engine:
        assert engine.state == "running"


@simulated
async def test_a_job_pauses_before_any_other_step_whose_label_is_missing(world):
    node = await world.start(through_table)
    with pytest.raises(JobPaused, match="'save' requires eu") as paused:
        await world.client.execute(through_table, id="job")
    assert paused.value.reason == "labels"
    await world.stop(node)
    await world.start(through_table, labels="eu")
    await world.client.resume("job")
    assert await world.client.job("job") == "saved"
