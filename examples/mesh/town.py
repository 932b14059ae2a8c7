"""Run two services in three processes, and kill one of the two `prices` nodes under load.

python examples/mesh/town.py
"""

import asyncio
import json
import sys
from asyncio.subprocess import PIPE, Process
from contextlib import AsyncExitStack
from pathlib import Path

from holon_actors.mesh import Router, StaticDiscovery

HERE = Path(__file__).parent
COMMAND = "from holon_actors.cli.main import main; main()"


async def serve(stack: AsyncExitStack, file: str, *options: str) -> tuple[Process, str]:
    """Start `holon node` and return its address once it is ready. Closing `stack` stops it."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", COMMAND, "node", HERE / file, "--port", "0", "--json", *options),
        stdout=PIPE,
    )
    stack.push_async_callback(end, process)
    assert process.stdout is not None
    return process, json.loads(await process.stdout.readline())["address"]


async def end(process: Process) -> None:
    if process.returncode is None:
        process.terminate()
    await process.communicate()


async def main() -> None:
    async with AsyncExitStack() as stack:
        prices = [await serve(stack, "prices.py") for _ in range(2)]
        addresses = ",".join(address for _, address in prices)
        _, shop = await serve(stack, "shop.py", "--discovery", addresses)
        async with Router(discovery=StaticDiscovery([shop])) as router:
            for order in range(20):
                if order == 10:
                    prices[0][0].kill()
                assert await router.call("total", ["tea", "cake", "cake"]) == 11.5
    print("20 orders, none lost")


asyncio.run(main())
