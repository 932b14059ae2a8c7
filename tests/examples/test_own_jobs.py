"""The order of "Run jobs from a stored actor" is never unpaid once its card is charged."""

import sys
from types import ModuleType

import pytest

from holon_actors import flow
from holon_actors.durable import JobUpdate
from holon_actors.testing import TestEngine
from tests.examples.pages import blocks

PAGE = "docs/how-to/own-jobs.md"


@pytest.fixture
def checkout(monkeypatch):
    """The page's program as a module, without the call of its `main`."""
    (program,) = [block.text for block in blocks() if block.page == PAGE and block.saved_as]
    module = ModuleType("checkout")
    monkeypatch.setitem(sys.modules, "checkout", module)
    exec(program.replace("asyncio.run(main())", ""), vars(module))
    return module


@flow
def reach_no_service(_request: object) -> str:
    raise ConnectionError("the service is down")


@pytest.mark.parametrize(("step", "status"), [("mail_receipt", "paid"), ("charge_card", "unpaid")])
def test_only_a_failed_charge_leaves_the_order_unpaid(checkout, step, status):
    setattr(checkout, step, reach_no_service)
    with TestEngine(flows=[checkout.collect], entities=[checkout.Order]) as engine:
        order = engine.ref(checkout.Order, "17")
        order.ask(checkout.Order.place(900))
        engine.advance("1h")
        assert list(order.history()) == [(1, status)]


@pytest.mark.parametrize("job_status", ["paused", "cancelled"])
def test_a_job_that_may_have_charged_the_card_leaves_the_status_unknown(checkout, job_status):
    order = checkout.Order("17")
    order.collected(JobUpdate("job", job_status))
    assert order.state.status == "unknown"
