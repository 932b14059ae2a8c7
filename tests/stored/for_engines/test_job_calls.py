"""A durable function asks a stored actor, as a step that counts once."""

import asyncio
import sys
import threading
from dataclasses import dataclass
from typing import Any, ClassVar
from unittest import mock

import pytest

from holon_actors import (
    ActorNotFound,
    ActorSystem,
    Args,
    CodecError,
    ConfigError,
    DurableEngine,
    HolonError,
    MailboxFull,
    NodeUnreachable,
    flow,
    handler,
)
from holon_actors.durable import StateUnreadable
from holon_actors.flows import wait_for_event
from holon_actors.testing import TestEngine
from tests.stored.kit import Account, Payer, find_outcome, simulated
from tests.support.waiting import until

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


approvals = []


@flow(durable=True)
async def hold_and_wait() -> None:
    await Section.ref("a").ask(Section.hold(0))
    approvals.append(await echo("asked"))
    await wait_for_event("approved")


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
async def test_a_job_cannot_tell(bank):
    start_worker(bank)
    with pytest.raises(ConfigError, match="can only await `ask`"):
        await DurableEngine(bank.sim.store()).execute(call_in_a_way, "tells")


@simulated
async def test_jobs_wait_for_a_host_and_leave_their_slots_to_other_work(bank):
    worker = bank.sim.node("worker")
    flows = [call_in_a_way, echo]
    async with DurableEngine(bank.sim.store(), flows, system=worker, max_concurrency=1) as engine:
        jobs = [await engine.submit(call_in_a_way, "reads") for _ in range(3)]
        await asyncio.sleep(600)
        assert await engine.execute(echo, "passes") == "passes"
        await bank.host_all(Section)
        assert await asyncio.gather(*jobs) == [0, 0, 0]


@simulated
async def test_a_job_waits_until_its_own_system_hosts_the_name(bank):
    worker = bank.sim.node("worker")
    async with DurableEngine(bank.sim.store(), [checkout], system=worker) as engine:
        job = await engine.submit(checkout, 0.0)
        await asyncio.sleep(60)
        worker.cluster.host(Section, store=bank.sim.store())
        assert await job == [1, 2, 1]


@simulated
async def test_the_jobs_that_an_engine_claims_at_its_start_reach_their_keys(bank):
    await bank.host_all(Section)
    client = DurableEngine(bank.sim.store())
    jobs = [await client.submit(call_in_a_way, "reads") for _ in range(20)]
    bank.sim.node(
        "worker", start=lambda _: DurableEngine(bank.sim.store(), [call_in_a_way]).start()
    )
    assert await asyncio.gather(*jobs) == [0] * 20


class Fragile(Section):
    """It fails in the place that `broken` names."""

    broken = ""

    def __init__(self, key):
        if self.broken == "constructor":
            raise KeyError("no such setting")

    def started(self):
        if self.broken == "started":
            raise KeyError("no such setting")

    @handler
    def raise_as_a_host_would(self, kind: str) -> None:
        errors = {
            "CodecError": CodecError("no"),
            "MailboxFull": MailboxFull("elsewhere", 1),
            "NodeUnreachable": NodeUnreachable("elsewhere", "no"),
            "StateUnreadable": StateUnreadable("Other", "a", None, "no"),
        }
        raise errors[kind]

    @handler
    def reply_with_a_lock(self) -> object:
        return threading.Lock()


@flow(durable=True)
async def ask_fragile(message: Any, timeout: float | None = None) -> object:
    try:
        return await Fragile.ref("a").ask(message, timeout)
    except HolonError as error:
        return type(error).__name__


@pytest.mark.parametrize("place", ["constructor", "started"])
@simulated
async def test_a_job_waits_for_a_key_that_cannot_start_and_logs_why(bank, place, stored_log):
    await bank.host_all(Fragile)
    async with DurableEngine(bank.sim.store(), [ask_fragile], system=bank.sim.node("w")) as engine:
        with mock.patch.object(Fragile, "broken", place):
            job = await engine.submit(ask_fragile, Args(Account.add(1)), id="patient")
            assert await engine.execute(ask_fragile, Args(Account.add(5), 20)) == "AskTimeout"
            await asyncio.sleep(100)
        assert await job == 1
    (warning,) = [text for text in stored_log.messages if "job 'patient' waits" in text]
    assert "no such setting" in warning


@pytest.mark.parametrize(
    "kind", ["CodecError", "MailboxFull", "NodeUnreachable", "StateUnreadable"]
)
@simulated
async def test_any_error_of_the_handler_ends_the_ask_of_a_job(bank, kind):
    await bank.host_all(Fragile)
    async with DurableEngine(bank.sim.store(), [ask_fragile], system=bank.sim.node("w")) as engine:
        assert await engine.execute(ask_fragile, Args(Fragile.raise_as_a_host_would(kind))) == kind


@simulated
async def test_a_reply_that_cannot_be_encoded_ends_the_ask_of_a_job(bank):
    await bank.host_all(Fragile)
    async with DurableEngine(bank.sim.store(), [ask_fragile], system=bank.sim.node("w")) as engine:
        assert await engine.execute(ask_fragile, Args(Fragile.reply_with_a_lock())) == "CodecError"


@dataclass
class Ticket:
    is_readable: ClassVar[bool] = True
    seat: int = 0

    def __post_init__(self):
        if not self.is_readable:
            raise ValueError("the class has changed")


TICKET = Ticket(7)


class Counter(Section):
    @handler
    def swap(self, old: Ticket | None) -> Ticket:
        self.state.cents += 1
        return TICKET


@flow(durable=True)
async def swap_ticket(side: str) -> int:
    return (await Counter.ref("a").ask(Counter.swap(TICKET if side == "message" else None))).seat


@pytest.mark.parametrize("side", ["message", "reply"])
@simulated
async def test_a_job_waits_for_code_that_can_read_its_ask(bank, side):
    await bank.host_all(Counter)
    async with DurableEngine(bank.sim.store(), [swap_ticket], system=bank.sim.node("w")) as engine:
        with mock.patch.object(Ticket, "is_readable", False):
            job = await engine.submit(swap_ticket, side)
            await asyncio.sleep(100)
            assert (await engine.describe(job.id)).info.status not in ("done", "failed")
        assert await job == 7
    assert await bank.read_cents(Counter, "a") == 1


@simulated
async def test_a_job_outlasts_any_number_of_lost_links_to_one_process(bank):
    await bank.host_all(Section)
    start_worker(bank)
    job = await DurableEngine(bank.sim.store()).submit(checkout, 100.0)
    for _ in range(3):
        await asyncio.sleep(10)
        bank.sim.network.cut("worker", "a")
        await asyncio.sleep(10)
        bank.sim.network.heal()
    assert await job == [1, 2, 1]


async def test_a_missing_host_raises_at_once_in_a_test_engine():
    async with TestEngine([checkout]) as engine:
        with pytest.raises(ActorNotFound, match="hosts Section"):
            await engine.execute(checkout, 0.0)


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


@pytest.mark.system
async def test_a_replay_without_an_engine_finds_the_result_of_an_ask(tmp_path):
    store = tmp_path / "shop.db"
    async with ActorSystem("shop") as system, DurableEngine(store, [hold_and_wait]) as engine:
        system.cluster.host(Section, store=store)
        await engine.submit(hold_and_wait, id="order")
        await until(lambda: approvals)
    command = [sys.executable, "-m", "holon_actors", "jobs", "check", __name__, "--store", store]
    check = await asyncio.create_subprocess_exec(*command)
    assert await check.wait() == 0
