"""The ids that a job gives to an integration, such as the `run_id` of an agent."""

import pytest

from holon_actors import flow, flows
from holon_actors.flows.probe import active_probe
from holon_actors.testing import TestEngine


@pytest.mark.slow
def test_ids_differ_between_calls_attempts_and_jobs_but_not_in_a_replay():
    ids_by_place = {}

    def note(place):
        key = (flows.current_call().job_id, place)
        ids_by_place.setdefault(key, set()).add(active_probe.get().new_id())

    @flow(durable=True)
    async def attempt() -> None:
        number = await flows.record("number", lambda: flows.current_call().attempt)
        note(f"attempt {number}")
        await flows.sleep("1h")
        if number < 8:
            raise ConnectionError

    @flow(durable=True)
    async def iteration(number: int) -> int:
        note(f"iteration {number}")
        await flows.sleep("1h")
        return number + 1

    @flow(durable=True)
    async def job() -> None:
        note("first")
        await flows.retry(attempt, 7)()
        await flows.repeat(iteration, 3)(0)
        note("last")
        await flows.sleep("1h")

    with TestEngine([job]) as engine:
        engine.execute(job)
        engine.execute(job)
    assert all(len(ids) == 1 for ids in ids_by_place.values())
    assert len(set().union(*ids_by_place.values())) == 2 * (2 + 8 + 3)
