"""Released names of what is internal now work as before, and say that they will go."""

from __future__ import annotations

import asyncio

import pytest

from holon_actors import Engine, flow
from holon_actors.runtime import Execution, Span, Trace
from holon_actors.testing import SimNetwork, Simulation
from tests.examples.reference import written

INTERNAL = "is internal and will be removed"


@flow
async def forever(_: None = None) -> None:
    await asyncio.Event().wait()


def test_they_do_what_they_did_and_warn() -> None:
    trace = Trace("forever")
    with pytest.warns(DeprecationWarning, match=r"Trace\.next_id is internal") as warned:
        assert trace.next_id() == 0
    assert warned[0].filename == __file__
    span = Span(0, None, "node", "flow", 0.0, 1.0, "succeeded")
    with pytest.warns(DeprecationWarning, match=INTERNAL):
        trace.add(span)
    with pytest.warns(DeprecationWarning, match=INTERNAL):
        trace.add_from([span], 2.0, 1)
    assert [(each.id, each.start) for each in trace.spans] == [(0, 0.0), (1, 2.0)]


async def test_an_execution_still_says_whether_it_needs_a_grant_of_its_own() -> None:
    async with Engine() as engine:
        execution = engine.submit(forever)
        with pytest.warns(DeprecationWarning, match=INTERNAL):
            assert not execution.alone
        engine.cancel_all()


def test_a_simulated_network_checks_endpoints_under_the_old_name() -> None:
    async def scenario(sim: Simulation) -> None:
        with pytest.warns(DeprecationWarning, match=INTERNAL):
            assert sim.network.checked("sim://a?x=1") == "sim://a"

    Simulation(0).run(scenario)


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize(
    ("cls", "name"), [(Execution, "become"), (Execution, "alone"), (SimNetwork, "bind")]
)
def test_the_reference_does_not_show_them(cls: type, name: str) -> None:
    page = "".join(written().values())
    section = page[page.index(f"\n### {cls.__name__}\n") :]
    section = section[: section.index("\n### ", 5)]
    assert f"#### {cls.__name__}." in section
    assert f"#### {cls.__name__}.{name}\n" not in section
