"""A message to a key makes no more Python calls than it does today, on caller, host and voter."""

import asyncio

import pytest

from holon_actors import Actor, ActorSystem, handler
from holon_actors.actors.kernel import dispatcher
from tests.actors.kernel.test_call_budgets import ROUNDS, count_calls_of_holon
from tests.actors.kit import PATIENT

CALLERS = 128
# No beat and no ping falls into a measurement, however slow the machine is.
QUIET = PATIENT | {"heartbeat": 1000.0, "attach": False}


class Meter(Actor):
    def __init__(self, key):
        self.total = 0

    @handler
    def add(self, amount: int) -> int:
        self.total += amount
        return self.total


async def ask_all(refs):
    async def ask_share(share):
        for ref in share:
            await ref.ask(Meter.add(1))

    await asyncio.gather(*(ask_share(refs[first::CALLERS]) for first in range(CALLERS)))


async def tell_all(refs):
    for ref in refs:
        ref.tell(Meter.add(1))
    await refs[-1].ask(Meter.add(0))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("work", "is_first", "is_local", "budget"),
    [
        (ask_all, False, False, 50),
        (tell_all, False, False, 22),
        (ask_all, True, False, 93),
        (ask_all, False, True, 21),
        (tell_all, False, True, 13),
    ],
    ids=["ask", "tell", "first ask", "local ask", "local tell"],
)
async def test_a_message_keeps_to_its_budget_of_calls(
    monkeypatch, work, is_first, is_local, budget
):
    monkeypatch.setattr(dispatcher, "LONE_ASKER_S", 1000)
    monkeypatch.setattr(dispatcher, "CALLBACK_S", 1000)
    async with (
        ActorSystem("host", bind="tcp://127.0.0.1:0", **QUIET) as host,
        ActorSystem("gateway", bind="tcp://127.0.0.1:0", **QUIET) as gateway,
    ):
        host.cluster.host(Meter)
        await gateway.cluster.join(f"tcp://{host.endpoint}", timeout=30, voter=False)
        cluster = (host if is_local else gateway).cluster
        refs = [cluster.ref(Meter, str(number)) for number in range(ROUNDS)]
        await ask_all([cluster.ref(Meter, "first")] if is_first else refs)
        assert await count_calls_of_holon(work(refs)) <= budget
