"""Which results of slices are joined without `reduce=`."""

import pytest

from holon_actors import ConfigError, Coordinator, Worker, flow
from holon_actors.distributed import JobError
from holon_actors.testing import Simulation


def run_in_slices(hint, count, result_of=tuple):
    @flow
    def work(rows: list[int]) -> hint:
        return result_of(rows)

    async def scenario(sim):
        worker = Worker(flows=[work], system=sim.node("worker"))
        async with worker, Coordinator(["sim://worker"], system=sim.node("app")) as cluster:
            table = {"rows": list(range(count))}
            try:
                return await cluster.execute(work, table, partition="rows", slice_size=2)
            except JobError as error:
                return str(error)

    return Simulation(seed=1).run(scenario)


@pytest.mark.parametrize("hint", [tuple, tuple[int], tuple[int, ...]])
def test_tuples_of_any_length_are_concatenated(hint):
    assert run_in_slices(hint, 4) == (0, 1, 2, 3)


def test_declared_pairs_need_reduce_unless_there_is_one_slice():
    assert "reduce=list" in run_in_slices(tuple[int, int], 4)
    assert run_in_slices(tuple[int, int], 2) == (0, 1)


def test_the_error_for_a_flow_without_a_result_says_that_it_has_run():
    assert "has run on all slices" in run_in_slices(None, 4, lambda rows: None)


def test_a_backend_that_is_no_address_is_rejected():
    with pytest.raises(ConfigError, match="takes an address"):
        Coordinator(backend=object())
