"""The tests of an application, which `test_plugin.py` runs in a pytest of their own."""

import asyncio
import threading

import psutil
import pytest

from holon_actors import blocking, flow, flows
from holon_actors.testing import TestEngine, crash_test

client = blocking.DurableEngine(":memory:")
client.submit("other", id="own")


@flow(isolation="process")
def send_mail(address: str) -> str:
    return "sent"


@flow(durable=True)
async def sign_up(address: str) -> str:
    await flows.step(send_mail, address)
    await flows.sleep("3d")
    return await flows.step(send_mail, address)


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture(autouse=True)
def nothing_is_left():
    before = set(threading.enumerate())
    yield
    assert set(threading.enumerate()) <= before
    assert psutil.Process().children() == []
    assert [job.id for job in client.jobs()] == ["own"]


@pytest.fixture
async def async_engine():
    async with TestEngine([sign_up]) as engine:
        yield engine


def test_the_fixture(holon_engine):
    engine = holon_engine(flows=[sign_up])
    client.submit("sign_up", "ada")
    engine.advance("3d")
    assert [step.input for step in engine.steps] == ["ada", "ada"]


def test_the_fixture_in_a_test_that_fails(holon_engine):
    engine = holon_engine(flows=[sign_up])
    client.submit("sign_up", "bob")
    engine.advance("1d")
    assert len(engine.steps) == 2


async def test_an_async_block():
    before = asyncio.all_tasks()
    async with TestEngine([sign_up]) as engine:
        assert await engine.execute(sign_up, "ada") == "sent"
    assert asyncio.all_tasks() <= before


async def test_an_async_block_that_fails():
    async with TestEngine([sign_up]) as engine:
        await engine.submit(sign_up, "eve")
        await engine.advance("1d")
        assert len(engine.steps) == 2


async def test_an_async_fixture(async_engine):
    assert await async_engine.execute(sign_up, "ada") == "sent"


def test_crashes():
    async def scenario(engine):
        await engine.execute(sign_up, "ada")

    crash_test(scenario, lambda engine: len(engine.steps) >= 2, faults=["crash"], flows=[sign_up])
