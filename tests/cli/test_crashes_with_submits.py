"""`holon test --crashes` runs flows that submit jobs and wait for a `RetryAfter`."""

import json

import pytest

FLOWS = """
from holon_actors import current_call, flow, flows

@flow
async def limited(x: int) -> int:
    if current_call().attempt == 1:
        raise flows.RetryAfter("1h")
    return x

@flow(durable=True)
async def order(x: int) -> int:
    await flows.submit("elsewhere", x)
    if x:
        await flows.submit(order, 0, delay="30d")
    return await limited.retry()(x)
"""


@pytest.mark.slow
def test_jobs_that_stay_queued_do_not_hold_up_the_test(holon, write):
    write("jobs.py", FLOWS)
    write("cases.json", json.dumps([{"input": 1, "expected": 1}]))
    options = ("--test-cases", "cases.json", "--json", "--timeout", "50s", "--crashes")
    (outcome,) = json.loads(holon("test", "jobs.py:order", *options).out)["cases"]
    assert (outcome["status"], outcome["reason"]) == ("passed", "")
    assert outcome["crashes"] >= 6
