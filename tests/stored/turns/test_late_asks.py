"""An ask with an id does not begin in the last fifth of its timeout."""

import asyncio

import pytest

from holon_actors import AskTimeout, DurableEngine, flow, handler
from tests.stored.kit import Account, Payer, find_outcome, simulated

pytestmark = pytest.mark.slow


class Gate(Payer):
    @handler
    def enter(self) -> str:
        return "in" if self.state.cents else self.stash()

    @handler
    def open(self) -> None:
        self.state.cents = 1
        self.unstash_all()


async def find_gate(bank, place):
    system = await bank.host_all(Gate)
    gate = (system if place == "local" else bank.caller).cluster.ref(Gate, "ada")
    await gate.ask(Account.add(0))
    return gate


@pytest.mark.parametrize("place", ["local", "remote"])
@pytest.mark.parametrize(
    ("timeout", "busy_s", "is_stored"),
    [(None, 3.9, True), (None, 4.1, False), (20, 15, True), ("20s", 17, False)],
)
@simulated
async def test_an_ask_with_an_id_begins_only_in_time(bank, place, timeout, busy_s, is_stored):
    gate = await find_gate(bank, place)
    gate.tell(Payer.note_slowly("busy", busy_s))
    outcome = await find_outcome(gate.ask(Account.add(5), timeout, id="once"))
    assert outcome == 5 if is_stored else isinstance(outcome, AskTimeout)
    assert await gate.ask(Account.add(0)) == (5 if is_stored else 0)
    assert await gate.ask(Account.add(5), id="once") == 5


@simulated
async def test_an_ask_without_an_id_is_still_handled_after_its_timeout(bank):
    gate = await find_gate(bank, "remote")
    gate.tell(Payer.note_slowly("busy", 6))
    assert isinstance(await find_outcome(gate.ask(Account.add(5))), AskTimeout)
    assert await gate.ask(Account.add(0)) == 5


@simulated
async def test_an_ask_that_comes_back_from_the_stash_is_not_late(bank):
    gate = await find_gate(bank, "remote")
    entering = asyncio.create_task(gate.ask(Gate.enter(), id="guest"))
    await asyncio.sleep(4.5)
    await gate.ask(Gate.open())
    assert await entering == "in"


@flow(durable=True)
async def add_in_job(cents: int) -> int:
    return await Gate.ref("ada").ask(Account.add(cents), timeout=10)


@simulated
async def test_the_ask_of_a_job_is_not_late(bank):
    async with DurableEngine(bank.sim.store(), [add_in_job], entities=[Gate]) as engine:
        await engine.ref(Gate, "ada").ask(Account.add(0))
        engine.ref(Gate, "ada").tell(Payer.note_slowly("busy", 9.5))
        assert await (await engine.submit(add_in_job, 5)) == 5


@simulated
async def test_an_overloaded_key_confirms_what_it_stores(bank):
    gate = await find_gate(bank, "remote")
    asks = []
    for number in range(200):
        ask = gate.ask(Payer.note_slowly(str(number), 0.2), id=str(number))
        asks.append(asyncio.create_task(find_outcome(ask)))
        await asyncio.sleep(0.1)
    outcomes = await asyncio.gather(*asks)
    confirmed = [str(number) for number, outcome in enumerate(outcomes) if outcome is None]
    assert await gate.ask(Account.note(None)) == confirmed
    assert len(confirmed) >= 100
