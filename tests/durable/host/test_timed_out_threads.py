"""A thread that a job no longer waits for keeps the place of the job's key."""

import asyncio
import threading

import pytest

from holon_actors import DurableEngine, flow, flows
from tests.runtime.patience import HOUR_S
from tests.support.waiting import until


@pytest.mark.slow
@pytest.mark.parametrize("key_concurrency", [1, None])
async def test_only_a_job_with_key_concurrency_waits_for_an_abandoned_thread(key_concurrency):
    has_started, may_return, saved, has_given_up = threading.Event(), threading.Event(), [], []

    @flow
    def save(status):
        if status == "paid":
            has_started.set()
            may_return.wait(HOUR_S)
        saved.append(status)

    @flow
    async def give_up(status):
        await until(has_started.is_set if status == "paid" else lambda: status in saved)

    @flow(durable=True, key_concurrency=key_concurrency)
    async def handle(status):
        await flows.race([save, give_up])(status)
        has_given_up.append(status)

    async with DurableEngine(":memory:", [handle]) as engine:
        try:
            jobs = await engine.submit_many(handle, ["paid", "shipped"], key="order")
            await until(lambda: "paid" in has_given_up)
            if key_concurrency is None:
                await asyncio.gather(*jobs)
            else:
                await engine.execute(handle, "other", key="other")
                saved.remove("other")
        finally:
            may_return.set()
        await asyncio.gather(*jobs)
        await until(lambda: len(saved) == 2)
    assert saved == (["paid", "shipped"] if key_concurrency else ["shipped", "paid"])
