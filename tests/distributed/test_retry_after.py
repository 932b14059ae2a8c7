"""`RetryAfter` and the numbers of attempts on the workers of a coordinator."""

import pytest

from holon_actors import current_call, flow, flows
from holon_actors.distributed import Coordinator, Worker


@flow
async def third_time(_: int) -> int:
    if current_call().attempt < 3:
        raise flows.RetryAfter(0.01)
    return current_call().attempt


@pytest.mark.system
async def test_a_retry_on_a_worker_honours_retry_after_and_the_coordinator_does_not():
    worker = Worker(bind="tcp://127.0.0.1:0", flows=[third_time])
    async with worker, Coordinator(workers=[worker.endpoint]) as coordinator:
        assert await coordinator.execute(third_time.retry(2, retry_on=KeyError), 0) == 3
        with pytest.raises(flows.RetryAfter) as raised:
            await coordinator.execute(third_time, 0)
    assert raised.value.seconds == 0.01
