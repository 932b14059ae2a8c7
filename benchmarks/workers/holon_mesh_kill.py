"""How soon calls are as fast as before after one of five nodes was killed.

mesh-node-killed: N callers, each with a pause between its calls. The 99th percentile of all calls
that end within half a second is back to normal once it is at most twice the highest before the
kill. The value is the time from the kill to the end of the last half second that is not normal,
and at least half a second: less cannot be measured so.
"""

import asyncio
from contextlib import ExitStack
from time import perf_counter

from benchmarks.workers._serve import on_loop, serve
from benchmarks.workers.holon_mesh import other_process
from holon_actors.mesh import Router, StaticDiscovery

NODES = 5
PAUSE_S = 0.2  # of a caller, so that the processor is not what calls wait for
WINDOW_S = 0.5
NORMAL_WINDOWS = 6  # before the kill, and in a row after it
WINDOWS_MAX = 60


class _Load:
    """Callers, and how long their calls took since somebody asked last."""

    def __init__(self, router: Router) -> None:
        self._router = router
        self._took_s: list[float] = []

    async def call_on(self, number: int) -> None:
        """One caller."""
        while True:
            began = perf_counter()
            assert await self._router.call("echo", number) == number
            self._took_s.append(perf_counter() - began)
            await asyncio.sleep(PAUSE_S)

    async def next_window(self) -> float:
        """Return the 99th percentile of the next half second."""
        self._took_s.clear()
        await asyncio.sleep(WINDOW_S)
        took_s = sorted(self._took_s)
        return took_s[int(len(took_s) * 0.99)] if took_s else float("inf")


async def recovery(callers: int) -> float:
    """Seconds from the kill until calls are as fast as before."""
    with ExitStack() as stack:
        nodes = [stack.enter_context(other_process()) for _ in range(NODES)]
        discovery = StaticDiscovery([endpoint for _, endpoint in nodes])
        async with Router(discovery=discovery) as router:
            load = _Load(router)
            calling = [asyncio.create_task(load.call_on(number)) for number in range(callers)]
            try:
                await load.next_window()  # warm-up
                normal_s = max([await load.next_window() for _ in range(NORMAL_WINDOWS)])
                nodes[0][0].kill()
                return await _until_normal(load, 2 * normal_s)
            finally:
                for task in calling:
                    task.cancel()
                await asyncio.gather(*calling, return_exceptions=True)


async def _until_normal(load: _Load, limit_s: float) -> float:
    killed = perf_counter()
    recovered_s, normal = WINDOW_S, 0
    for _ in range(WINDOWS_MAX):
        if await load.next_window() <= limit_s:
            normal += 1
        else:
            normal = 0
            recovered_s = perf_counter() - killed
        if normal == NORMAL_WINDOWS:
            return recovered_s
    raise TimeoutError("the p99 latency did not recover")


if __name__ == "__main__":
    serve({"mesh-node-killed": on_loop(recovery)})
