"""`holon worker --store --max-tasks`."""

from collections import Counter

import pytest

from holon_actors.durable import DurableEngine

APPLICATION = """
import os
from holon_actors import current_call, flow

@flow(idempotent=False)
def where(number: int):
    return os.getpid(), current_call().attempt
"""


@pytest.mark.full
@pytest.mark.system
async def test_a_process_is_replaced_after_its_jobs_and_repeats_none(
    start_holon, write, tmp_path, environment, tmp_path_factory
):
    environment["XDG_RUNTIME_DIR"] = str(tmp_path_factory.mktemp("run"))
    async with DurableEngine(tmp_path / "jobs.db") as client:
        jobs = await client.submit_many("where", range(7))
        file = write("app.py", APPLICATION)
        worker = start_holon("worker", file, "--store=jobs.db", "--max-tasks=3")
        results = Counter([tuple(await job) for job in jobs])
    worker.terminate()
    _, errors = worker.communicate(timeout=40)
    assert sorted(results.values()) == [1, 3, 3]
    assert {attempt for _, attempt in results} == {1}
    assert (worker.returncode, "ERROR" in str(errors)) == (0, False)
