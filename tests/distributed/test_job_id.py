"""A task knows the id of its job."""

from __future__ import annotations

from holon_actors import current_call, flow
from holon_actors.distributed import Coordinator
from holon_actors.testing import Simulation
from tests.distributed.kit import run_cluster


@flow
async def job_id(_: int) -> str | None:
    return current_call().job_id


def test_a_task_sees_the_id_of_its_job() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        for name in ("first", "second"):
            assert await (await coordinator.submit(job_id, 0, id=name)) == name
        (of_map,) = {each async for each in coordinator.map(job_id, range(9))}
        assert of_map not in (None, "first", "second")

    run_cluster(scenario, [job_id])
