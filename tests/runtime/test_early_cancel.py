"""A future of `submit_threadsafe` that is cancelled before the engine has seen it."""

import asyncio
import concurrent.futures

from holon_actors import Engine, flow


async def test_a_future_that_is_cancelled_before_its_start_counts_as_done():
    async with Engine() as engine:
        future = engine.submit_threadsafe(flow(str.upper), "tea")
        assert future.cancel()
        await asyncio.sleep(0)
        assert concurrent.futures.wait([future], timeout=0).done == {future}
