"""A busy shop with a few deliberate faults, which you can inspect with `holon dashboard`.

python examples/shop.py &
holon dashboard shop
"""

import asyncio
import logging
from itertools import cycle

from holon_actors import Actor, ActorSystem, Engine, flow
from holon_actors.flows import parallel

log = logging.getLogger("shop")


class Till(Actor):
    """Accepts payments, and fails occasionally."""

    def receive(self, message, sender):
        if message == "foreign coin":
            raise ValueError("this till takes euros only")


class Tills(Actor):
    """Supervises one till for each queue."""

    def __init__(self):
        self.tills = cycle([self.spawn(Till, name=f"till-{number}") for number in range(1, 9)])

    def receive(self, message, sender):
        next(self.tills).tell(message)


class Mailer(Actor):
    """Waits for a mail server that never responds."""

    async def receive(self, message, sender):
        await asyncio.Event().wait()


@flow
async def read_order(number: int) -> int:
    await asyncio.sleep(0.004)
    return number


@flow
async def price(number: int) -> float:
    await asyncio.sleep(0.01 + number % 7 / 300)
    return 9.99 * number


@flow
async def stock(number: int) -> int:
    await asyncio.sleep(0.005)
    return 1_000 - number


@flow
def confirm(found: list) -> str:
    return f"{found[0]:.2f}"


checkout = flow(read_order | parallel([price, stock]) | confirm, name="checkout")


async def run_shop(system: ActorSystem) -> None:
    """Serve customers until this is cancelled."""
    tills = system.spawn(Tills, name="tills")
    mailer = system.spawn(Mailer, name="mailer")
    async with Engine(system=system, name="orders") as engine:
        for number in range(1_000_000):
            tills.tell("coins")
            if number % 5 == 0:
                engine.submit(checkout, number)
            if number % 100 == 20:
                mailer.tell("receipt")
            if number % 400 == 100:
                log.warning("a customer pays with foreign coins")
                tills.tell("foreign coin")
            await asyncio.sleep(0.01)


async def main():
    async with ActorSystem("shop", attach=True) as system:
        print("the shop is open", flush=True)
        await run_shop(system)


if __name__ == "__main__":
    asyncio.run(main())
