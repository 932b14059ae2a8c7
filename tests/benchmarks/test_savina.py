"""The programs of the Savina workloads compute the right results."""

import asyncio

import pytest

from benchmarks.workers.savina import on_asyncio, on_holon
from benchmarks.workers.savina.workloads import WORKLOADS, measure_unit


@pytest.mark.slow
@pytest.mark.parametrize("side", [on_holon, on_asyncio], ids=["holon", "asyncio"])
@pytest.mark.parametrize("name", WORKLOADS)
def test_a_program_returns_the_result_of_its_workload(side, name):
    assert asyncio.run(side.run(name)) == WORKLOADS[name].result


def test_a_wrong_result_gets_no_figure():
    with pytest.raises(SystemExit, match="ring has returned 3"):
        measure_unit(lambda _: 3, "ring", 1)
