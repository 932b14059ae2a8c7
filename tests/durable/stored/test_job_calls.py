"""A durable function asks a stored actor, as a step that counts once."""

import asyncio

import pytest

from holon_actors import ActorNotFound, ActorSystem, ConfigError, DurableEngine, flow, handler
from tests.durable.stored.kit import Account, Payer, find_outcome, simulated

pytestmark = pytest.mark.slow


@flow
async def echo(text: str) -> str:
    return text


class Section(Payer, retention="1m"):
    @handler
    async def hold(self, seconds: float) -> int:
        self.state.cents += 1
        await asyncio.sleep(seconds)
        return self.state.cents

    @handler
    def start_job(self) -> str:
        return self.submit(echo, self.key)


@flow(durable=True)
async def checkout(seconds: float) -> list[int]:
    first = await Section.ref("a").ask(Section.hold(seconds))
    others = await asyncio.gather(*(Section.ref(key).ask(Section.hold(0)) for key in "ab"))
    return [first, *others]


@flow(durable=True)
async def call_in_a_way(way: str) -> object:
    ref = Section.ref("a")
    if way == "tells":
        return ref.tell(Account.add(1))
    if way == "fails":
        return type(await find_outcome(ref.ask(Section.refuse(False)))).__name__
    if way == "has an id":
        return [await ref.ask(Account.add(1), id="same") for _ in range(2)]
    return await (read_in_step() if way == "within a step" else ref.ask(Account.add(0)))


@flow
async def read_in_step() -> list[str]:
    await Section.ref("a").ask(Section.say(["seen"]))
    return [event async for _, event in Section.ref("a").history()]


def start_worker(bank, name="worker"):
    async def start(system):
        flows = [checkout, call_in_a_way, echo]
        await DurableEngine(bank.sim.store(), flows, system=system).start()

    return bank.sim.node(name, start=start)


@pytest.mark.parametrize("fault", [None, "worker", "host", "store"])
@pytest.mark.parametrize("at_s", [2, 4.01])
@simulated
async def test_each_ask_of_a_job_counts_once(bank, fault, at_s):
    await bank.host_all(Section)
    start_worker(bank)
    job = await DurableEngine(bank.sim.store()).submit(checkout, 4.0)
    await asyncio.sleep(at_s)
    if fault == "worker":
        bank.sim.crash("worker")
        await asyncio.sleep(300)  # This outlasts the retention of ids.
        bank.sim.restart("worker")
    elif fault == "host":
        await bank.crash_and_restart()
    elif fault == "store":
        with bank.refusing_commits():
            await asyncio.sleep(100)
    assert await job == [1, 2, 1]
    assert await bank.read_cents(Section, "a") == 2


@pytest.mark.parametrize(
    ("way", "result"),
    [("fails", "PermissionError"), ("has an id", [1, 1]), ("within a step", ["seen"])],
)
@simulated
async def test_a_job_gets_errors_takes_ids_and_calls_within_steps(bank, way, result):
    await bank.host_all(Section)
    start_worker(bank)
    assert await DurableEngine(bank.sim.store()).execute(call_in_a_way, way) == result


@simulated
async def test_a_job_that_only_reads_stores_no_state(bank):
    await bank.host_all(Section)
    start_worker(bank)
    assert await DurableEngine(bank.sim.store()).execute(call_in_a_way, "reads") == 0
    assert await bank.read_cents(Section, "a") is None


@simulated
async def test_a_job_fails_without_a_host_and_cannot_tell(bank):
    start_worker(bank)
    client = DurableEngine(bank.sim.store())
    with pytest.raises(ActorNotFound, match="no host of Section"):
        await client.execute(checkout, 0.0)
    with pytest.raises(ConfigError, match="can only await `ask`"):
        await client.execute(call_in_a_way, "tells")


@simulated
async def test_a_job_names_its_key_and_a_key_finds_its_jobs(bank):
    await bank.host_all(Section)
    client = DurableEngine(bank.sim.store())
    long_key = "x" * 500
    job_id = await bank.ref(Section, long_key).ask(Section.start_job())
    await bank.ref(Section, f"{long_key}y").ask(Section.start_job())
    (job,) = await client.jobs(tag=f"holon.key:Section/{long_key}")
    assert (job.id, job.tags) == (job_id, ())
    assert (await client.describe(job_id)).submitted_by == f"Section/{long_key}"


@pytest.mark.system
@pytest.mark.parametrize("shares_system", [False, True])
async def test_an_engine_reaches_a_host_of_its_own_process(tmp_path, shares_system):
    store = tmp_path / "shop.db"
    async with ActorSystem("shop") as system:
        system.cluster.host(Section, store=store)
        options = {"system": system} if shares_system else {}
        async with DurableEngine(store, [checkout], **options) as engine:
            assert await engine.execute(checkout, 0.0) == [1, 2, 1]
