"""The order of `examples/approval.py` releases its item unless the customer may have paid."""

import pytest

from examples.approval import charge, order, release, reserve
from holon_actors import Rejected, flows
from holon_actors.durable import JobCancelled
from holon_actors.testing import crash_test

HARP = {"item": "harp", "cents": 90_000}


@pytest.fixture
def engine(holon_engine):
    return holon_engine(flows=[order])


def steps_of(engine):
    return [step.name for step in engine.steps]


def test_a_small_order_needs_no_approval(engine):
    assert engine.execute(order, {"item": "flute", "cents": 900}) == "paid 900"


def test_a_large_order_is_charged_when_it_is_approved(engine):
    job = engine.submit(order, HARP)
    engine.advance("2d")
    assert steps_of(engine) == ["reserve"]
    engine.send_event(job.id, "approved", True)
    assert job.result() == "paid 90000"


@pytest.mark.parametrize(
    ("act", "error"),
    [
        (lambda engine: engine.send_event("o-1", "approved", False), Rejected),
        (lambda engine: engine.advance("3d"), flows.FlowTimeout),
        (lambda engine: engine.cancel("o-1"), JobCancelled),
    ],
    ids=["rejected", "late", "cancelled"],
)
def test_an_order_that_is_not_approved_releases_its_item(engine, act, error):
    job = engine.submit(order, HARP, id="o-1")
    engine.run_until_idle()
    act(engine)
    with pytest.raises(error):
        job.result()
    assert steps_of(engine) == ["reserve", "release"]


@pytest.mark.slow
def test_no_fault_charges_twice_releases_a_paid_item_or_forgets_a_reservation():
    reserved, charges = set(), []

    def scenario(engine):
        reserved.clear()
        charges.clear()
        engine.fake(reserve, reserved.add)
        engine.fake(release, reserved.discard)
        engine.fake(charge, charges.append)
        job = engine.submit(order, HARP, id="o-1")
        engine.advance("1d")
        engine.send_event(job.id, "approved", True)
        job.result()

    def invariant(engine):
        job = engine.describe("o-1")
        needs_a_person = (job.info.status, job.step) == ("failed", "charge")
        assert len(charges) <= 1
        assert bool(reserved) == (bool(charges) or needs_a_person)

    crash_test(scenario, invariant, flows=[order])
