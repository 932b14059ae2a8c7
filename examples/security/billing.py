"""A peer of `orders.py` that has its own key."""

import asyncio

from holon_actors import ActorSystem, Curve


async def main():
    security = Curve(key="keys/billing/billing.key_secret", authorized="keys/known")
    async with ActorSystem("billing", security=security) as system:
        desk = system.ref("holon://orders@127.0.0.1:7400/user/desk")
        print(await desk.ask(17, timeout=5.0))


asyncio.run(main())
