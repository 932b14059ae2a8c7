"""An engine stops while its actor system goes on, and then hosts again."""

import asyncio

import pytest

from holon_actors import DurableEngine
from tests.stored.kit import Account, simulated


@pytest.mark.parametrize("pause_s", [0, 5])
@simulated
async def test_a_member_of_the_cluster_reaches_the_next_engine(bank, pause_s):
    sim = bank.sim
    system = sim.node("a")
    await system.cluster.join("sim://caller", voter=False, timeout=60)
    ref = bank.ref(Account)
    for total in (1, 2, 3):
        async with DurableEngine(sim.store(), entities=[Account], system=system):
            assert await ref.ask(Account.add(1), timeout=30, id=str(total)) == total
        await asyncio.sleep(pause_s)
