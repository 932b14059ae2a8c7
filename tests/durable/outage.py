"""Jobs whose provider is down. `main` runs them as a worker of any release."""

import asyncio
import logging
import sys

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine


class ProviderError(Exception):
    pass


class Shop:
    """The flow `charge` fails at once, and `refund` retries. A negative order is declined."""

    def __init__(self, backoff_s=1_000):
        self.is_down = True
        self.calls = []

        async def pay(order: int) -> int:
            self.calls.append(order)
            if order < 0:
                raise ProviderError(f"HTTP 402 for order {-order}: card declined")
            if self.is_down:
                raise ProviderError(f"HTTP 503 for order {order}: try again later")
            return order

        self.charge = flow(pay, name="charge")
        self.retried = flows.retry(flow(pay), 9, delay=backoff_s, max_delay=backoff_s, jitter=False)

        @flow(durable=True)
        async def refund(order: int) -> int:
            return await self.retried(order)

        self.flows = [self.charge, refund]


async def until_count(engine, count, **filters):
    while await engine.count(**filters) != count:  # noqa: ASYNC110
        await asyncio.sleep(0.05)


def main():
    """The provider is back after a line on stdin, and the worker stops at the end of stdin."""

    async def work():
        shop = Shop()

        @flow(durable=True)
        async def watched(order: int) -> int:  # The wait for an event keeps the job in memory.
            event = asyncio.ensure_future(flows.wait_for_event("stop"))
            try:
                return await shop.retried(order)
            finally:
                event.cancel()

        async with DurableEngine(sys.argv[1], [*shop.flows, watched]):
            await asyncio.to_thread(sys.stdin.readline)
            shop.is_down = False
            print("back", flush=True)  # noqa: T201
            await asyncio.to_thread(sys.stdin.read)

    logging.disable()
    asyncio.run(work())
