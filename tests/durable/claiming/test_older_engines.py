"""An engine does not start beside one whose release is too old."""

import asyncio

import pytest

from holon_actors import ConfigError, DurableEngine
from holon_actors.durable.claiming import own_lease
from tests.durable.kit import simulated


async def start_as(release, world, monkeypatch, *flows):
    with monkeypatch.context() as patch:
        patch.setattr(own_lease, "__version__", release)
        return await world.start(*flows)


@pytest.mark.system
@pytest.mark.parametrize("release", ["0.16.0", "0.9.1"])
async def test_an_engine_does_not_start_beside_an_older_release(release, tmp_path, monkeypatch):
    store = tmp_path / "jobs.db"
    monkeypatch.setattr(own_lease, "__version__", release)
    async with DurableEngine(store, [abs]) as older:
        monkeypatch.undo()
        with pytest.raises(ConfigError, match=rf"runs Holon {release} .* stop or upgrade"):
            await DurableEngine(store, [abs]).start()
        assert await older.execute("abs", -1) == 1
    async with DurableEngine(store, [abs]) as newer:
        assert await newer.execute("abs", -2) == 2


@pytest.mark.parametrize("release", ["0.17.0", "0.19.0rc1", "1.0.0"])
@simulated
async def test_an_engine_starts_beside_the_last_release_and_later_ones(world, release, monkeypatch):
    await start_as(release, world, monkeypatch, world.step("bill"))
    await world.start(world.step("ship"))
    assert await world.client.execute("ship", 3) == 3


@simulated
async def test_the_expired_lease_of_an_older_release_stops_no_engine(world, monkeypatch):
    bill = world.step("bill")
    world.sim.crash(await start_as("0.16.0", world, monkeypatch, bill))
    await asyncio.sleep(60)
    await world.start(bill)
    assert await world.client.execute("bill", 3) == 3
