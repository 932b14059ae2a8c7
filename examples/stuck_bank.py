"""A bank with an account that receives constant deposits, and a mailer that is stuck."""

import asyncio

from holon_actors import Actor, ActorSystem, Request, message


@message
class Deposit(Request[int]):
    amount: int


class Account(Actor):
    def __init__(self):
        self.balance = 0

    def receive(self, message, sender):
        self.balance += message.amount
        return self.balance


class Mailer(Actor):
    async def receive(self, message, sender):
        await asyncio.Event().wait()  # a mail server that never answers


async def main():
    async with ActorSystem("bank", bind="tcp://127.0.0.1:7400") as system:
        ada = system.spawn(Account, name="ada")
        mailer = system.spawn(Mailer, name="mailer")
        mailer.tell("welcome")
        mailer.tell("statement")
        while True:
            ada.tell(Deposit(1))
            await asyncio.sleep(0.1)


asyncio.run(main())
