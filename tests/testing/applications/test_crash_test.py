"""`crash_test` finds the typical bugs of applications, and passes their corrected versions."""

import asyncio
import logging
from dataclasses import dataclass
from uuid import uuid4
from xml.etree import ElementTree as ET

import numpy as np
import pytest

from holon_actors import ConfigError, flow, flows
from holon_actors.durable import Entity, JobPaused, Schedule
from holon_actors.testing import CrashTestFailed, InjectedError, crash_test


class Shop:
    def reset(self):
        self.charges, self.reserved, self.stock = [], set(), 1
        self.refunds = 0


shop = Shop()


@pytest.fixture(autouse=True)
def pictures_in_a_temporary_directory(tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))


@flow
async def charge(item: str) -> None:
    if flows.idempotency_key() not in shop.charges:
        shop.charges.append(flows.idempotency_key())


@flow
async def reserve(item: str) -> None:
    shop.reserved.add(item)


@flow
async def release(item: str) -> None:
    shop.reserved.discard(item)


def run_order(order, invariant, **options):
    def scenario(engine):
        shop.reset()
        engine.execute(order, "lamp", id="o-1")

    return crash_test(scenario, invariant, flows=[order], **options)


def failure_of(test, *arguments, **options):
    with pytest.raises(CrashTestFailed) as raised:
        test(*arguments, **options)
    return raised.value


@pytest.mark.slow
def test_a_charge_needs_an_idempotency_key():
    @flow(name="charge")
    def careless(item: str) -> None:
        shop.charges.append(item)

    def charged_once(engine):
        assert len(shop.charges) <= 1

    failure = failure_of(run_order, careless, charged_once)
    assert (failure.point, type(failure.__cause__)) == ("crash after charge#1", AssertionError)
    for part in (failure.point, str(failure.picture), "assert 2 <= 1", "charge('lamp')"):
        assert part in str(failure)
    assert failure.point in "".join(ET.parse(failure.picture).getroot().itertext())
    assert failure_of(run_order, careless, charged_once, only=failure.point).point == failure.point
    assert run_order(charge, charged_once) == [
        *("crash before charge#1", "crash after charge#1", "duplicate of charge#1"),
        *("error before charge#1", "error after charge#1"),
        *("cancel before charge#1", "cancel after charge#1"),
    ]


def reserved_only_if_done(engine):
    return bool(shop.reserved) == (engine.describe("o-1").info.status == "done")


@pytest.mark.slow
def test_a_reservation_belongs_inside_the_try():
    @flow(durable=True)
    async def outside(item: str) -> None:
        await reserve(item)
        try:
            await charge(item)
        except BaseException:
            await release(item)
            raise

    @flow(durable=True)
    async def inside(item: str) -> None:
        try:
            await reserve(item)
            await charge(item)
        except BaseException:
            await release(item)
            raise

    for fault in ("error", "cancel"):
        failure = failure_of(run_order, outside, reserved_only_if_done, faults=[fault])
        assert failure.point == f"{fault} after reserve#1"
    points = run_order(inside, reserved_only_if_done)
    assert "cancel after reserve#1, crash after release#1" in points
    assert len(points) == 13 + 8 * 2


@pytest.mark.slow
def test_a_random_id_belongs_in_a_step():
    @flow(durable=True)
    async def outside(item: str) -> None:
        await charge(str(uuid4()))

    @flow(durable=True)
    async def inside(item: str) -> None:
        await charge(str(await flows.step(uuid4)))

    failure = failure_of(run_order, outside, lambda engine: None)
    assert (failure.point, type(failure.__cause__)) == ("crash before charge#1", JobPaused)
    run_order(inside, lambda engine: len(shop.charges) <= 1)


@pytest.mark.slow
@pytest.mark.parametrize("is_idempotent", [False, True])
def test_a_compensation_has_to_be_idempotent(is_idempotent):
    @flow
    def refund(item: str) -> None:
        shop.refunds = 1 if is_idempotent else shop.refunds + 1

    @flow(durable=True)
    async def order(item: str) -> None:
        try:
            await charge(item)
        except BaseException:
            await flows.step(refund, item)
            raise

    if is_idempotent:
        run_order(order, lambda engine: shop.refunds <= 1)
    else:
        failure = failure_of(run_order, order, lambda engine: shop.refunds <= 1)
        assert failure.point == "error before charge#1, crash after refund#1"


@pytest.mark.slow
@pytest.mark.parametrize("mutates", [True, False])
def test_a_step_must_not_change_its_argument(mutates):
    @flow
    async def add_gift(items: list[str]) -> list[str]:
        if mutates:
            items.append("gift")
            return items
        return [*items, "gift"]

    @flow(durable=True)
    async def order(item: str) -> None:
        items = [item]
        with_gift = await add_gift(items)
        await charge(", ".join(items if mutates else with_gift))

    if mutates:
        assert failure_of(run_order, order, lambda engine: None).point == "crash before charge#1"
    else:
        run_order(order, lambda engine: None)


@pytest.mark.slow
@pytest.mark.parametrize("is_one_step", [False, True])
def test_a_check_and_its_act_belong_in_one_step(is_one_step):
    @flow
    def is_known(address: str) -> bool:
        return address in shop.charges

    @flow
    def add(address: str) -> None:
        if not (is_one_step and address in shop.charges):
            shop.charges.append(address)

    @flow(durable=True)
    async def register(address: str) -> None:
        if not await flows.step(is_known, address):
            await flows.step(add, address)

    def scenario(engine):
        shop.reset()
        engine.submit(register, "ada")

    for faults, point in (
        (["duplicate"], "duplicate of register#1"),
        ("crash", "crash after add#1"),
    ):
        arguments = scenario, lambda engine: shop.charges == ["ada"]
        if is_one_step:
            assert point in crash_test(*arguments, flows=[register], faults=faults)
        else:
            assert (
                failure_of(crash_test, *arguments, flows=[register], faults=faults).point == point
            )


@dataclass
class Add:
    amount: int


@dataclass
class Total:
    value: int = 0


class Cart(Entity[Total]):
    def receive(self, message: Add | str, sender):
        self.state.value += getattr(message, "amount", 0)
        return self.state.value


@pytest.mark.slow
@pytest.mark.parametrize("verb", ["ask", "send"])
def test_a_turn_survives_a_crash_and_a_message_needs_an_id_against_duplicates(verb):
    def test(**options):
        async def scenario(engine):
            await getattr(engine.ref(Cart, "ada"), verb)(Add(5), **options)

        async def invariant(engine):
            assert await engine.ref(Cart, "ada").ask("total") == 5

        return crash_test(scenario, invariant, entities=[Cart])

    assert test(id="add-1") == ["crash after Cart.Add#1", "duplicate of Add#1"]
    assert failure_of(test).point == "duplicate of Add#1"


@pytest.mark.slow
def test_waits_children_and_retries_have_points_and_a_cancel_reaches_the_top_level_job():
    @flow(durable=True)
    async def ship(item: str) -> None:
        await flows.sleep("1d")

    @flow(durable=True)
    async def order(item: str) -> None:
        await flows.wait_for_event("approved")
        await flows.retry(charge, 3)(item)
        await flows.child(ship)(item)

    statuses = {}

    def scenario(engine):
        shop.reset()
        engine.submit(order, "lamp", id="o-1")
        engine.send_event("o-1", "approved")

    def invariant(engine):
        fault = [line for line in engine.timeline.splitlines() if "#" in line][:1]
        statuses[fault[0].split("  ")[-1] if fault else ""] = engine.describe("o-1").info.status

    points = crash_test(scenario, invariant, flows=[order])
    assert {"crash during approved#1", "duplicate of approved#1"} < set(points)
    assert "error before charge#1, crash during backoff#1" in points
    assert statuses.pop("error before charge#1") == "failed"
    for point, status in statuses.items():
        assert status == ("cancelled" if point.startswith("cancel") else "done"), point
    assert "cancel during sleep#1" in statuses


@pytest.mark.parametrize("is_sync", [False, True])
def test_a_cancel_before_a_step_stops_only_an_async_one(is_sync):
    step = flow(lambda item: shop.reserved.add(item), name="reserve") if is_sync else reserve
    run_order(step, lambda engine: bool(shop.reserved) == is_sync, only="cancel before reserve#1")


@pytest.mark.slow
def test_the_exceptions_of_a_scenario_are_ignored_only_if_a_fault_may_change_the_outcome():
    seen = []

    def scenario(engine):
        shop.reset()
        try:
            engine.execute("charge", "lamp")
        except Exception as error:
            seen.append(type(error))
            raise
        if len(engine.steps) > 1:
            pytest.fail("it ran twice")

    once = flow(charge, idempotent=False)
    crash_test(scenario, lambda engine: None, flows=[once], faults=["crash", "error"])
    assert [each.__name__ for each in seen] == ["OutcomeUnknown"] * 2 + [InjectedError.__name__] * 2
    failure = failure_of(crash_test, scenario, lambda engine: None, flows=[charge])
    assert failure.point == "crash after charge#1"


@pytest.mark.slow
def test_keys_output_and_stored_schedules_keep_their_guarantees():
    @flow(key_concurrency=1)
    def deliver(number: int) -> None:
        flows.emit(number)
        shop.charges.append(number)

    def scenario(engine):
        shop.reset()
        engine.submit_many(deliver, [1, 2], key="k", id=str)
        engine.put_schedule(Schedule("deliver", every="1d", input=3, key="k"))
        engine.advance("1d")

    def invariant(engine):
        assert sorted(shop.charges) == shop.charges
        assert set(shop.charges) == {1, 2, 3}
        assert [each.value for each in engine.job("2").stream()][-1] == 2

    faults = ["crash", "duplicate"]
    assert len(crash_test(scenario, invariant, flows=[deliver], faults=faults)) == 7


@pytest.mark.slow
def test_a_failure_without_faults_passes_unchanged_and_only_its_log_is_written(caplog):
    error = KeyError("own")

    def invariant(engine):
        raise error

    with caplog.at_level(logging.INFO):
        run_order(charge, lambda engine: None)
        assert caplog.records == []
        with pytest.raises(KeyError) as raised:
            run_order(charge, invariant)
        assert raised.value is error
        failure_of(run_order, charge, lambda engine: False, only="error before charge#1")
    assert "InjectedError" in caplog.text


def test_a_test_that_cannot_check_anything_is_rejected():
    async def invariant(engine): ...

    async def in_a_loop():
        run_order(charge, print)

    for test, message in (
        (lambda: run_order(charge, print, faults=["fire"]), "faults"),
        (lambda: run_order(charge, bool, only="crash after charge#2"), "has not reached"),
        (lambda: crash_test(bool, bool), "no point"),
        (lambda: crash_test(bool, invariant), "unless the scenario is async"),
        (lambda: crash_test(lambda engine: invariant(engine), bool), "returned a coroutine"),
        (lambda: asyncio.run(in_a_loop()), "plain `def`"),
    ):
        with pytest.raises(ConfigError, match=message):
            test()


def test_passing_runs_log_no_retries_and_all_get_the_flows_of_an_iterator(caplog):
    registered = iter([flow(charge.retry(2), name="order")])

    def scenario(engine):
        shop.reset()
        engine.execute("order", "lamp")

    points = crash_test(scenario, lambda _: True, faults=["error"], flows=registered)

    assert points == ["error before charge#1", "error after charge#1"]
    assert caplog.records == []


def test_an_invariant_may_return_the_false_of_numpy():
    with pytest.raises(AssertionError, match="has returned False"):
        crash_test(lambda _: None, lambda _: np.zeros(2).all())
