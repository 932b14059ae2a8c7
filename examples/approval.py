"""An order that waits for an approval, and releases its stock if it ends before its charge."""

import asyncio

from holon_actors import Rejected, flow, flows
from holon_actors.durable import DurableEngine


@flow(http=False)
async def reserve(item: str) -> None:
    print(f"reserved the {item}")


@flow(http=False)
async def release(item: str) -> None:
    print(f"released the {item}")


@flow(http=False, idempotent=False)
async def charge(cents: int) -> str:
    print(f"charged {cents}")
    return f"paid {cents}"


@flow(durable=True)
async def order(item: str, cents: int) -> str:
    try:
        await reserve(item)
        if cents > 50_000 and not await flows.wait_for_event("approved", bool, timeout="3d"):
            raise Rejected(f"the {item} was not approved")
    except Exception, asyncio.CancelledError:
        await release(item)
        raise
    # From here on the customer may have paid, so the item stays reserved, also if the job fails.
    return await flows.shield(charge)(cents)


async def main() -> None:
    async with DurableEngine(":memory:", flows=[order]) as engine:  # in production, "shop.db"
        for item, is_approved in [("piano", True), ("harp", False)]:
            job = await engine.submit(order, {"item": item, "cents": 90_000}, id=f"order-{item}")
            await engine.send_event(job.id, "approved", is_approved)
            try:
                print(await job)
            except Rejected as error:
                print(error)


if __name__ == "__main__":
    asyncio.run(main())
