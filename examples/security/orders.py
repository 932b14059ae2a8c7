"""A node that accepts only peers with known keys. See `docs/security.md` to create the keys."""

import asyncio

from holon_actors import Actor, ActorSystem, Curve


class Desk(Actor):
    def receive(self, message, sender):
        return f"order {message} is paid"


async def main():
    security = Curve(key="keys/orders/orders.key_secret", authorized="keys/known")
    async with ActorSystem("orders", bind="tcp://127.0.0.1:7400", security=security) as system:
        system.spawn(Desk, name="desk")
        await asyncio.Event().wait()


asyncio.run(main())
