"""A host of entities in a process of its own:
`python -m tests.stored.entities.entity_process STORE LEASE [KEYS NAME]`.
"""

import asyncio
import os
import signal
import sys
from dataclasses import dataclass, field

from holon_actors import ActorSystem, Curve
from holon_actors.durable import DurableEngine, Entity


@dataclass
class Totals:
    count: int = 0
    balance: int = 0
    reminded: list[int] = field(default_factory=list)


class Wallet(Entity[Totals]):
    def receive(self, message, sender):
        match message:
            case ("add", to):
                self.state.count += 1
                self.state.balance -= 1
                self.send(Wallet.ref(to), ("credit",))
                if self.state.count % 5 == 0:
                    self.remind(str(self.state.count), ("reminder", self.state.count), after=0.2)
            case ("credit",):
                self.state.balance += 1
            case ("reminder", count):
                self.state.reminded.append(count)
            case ("totals",):
                return self.state.count, self.state.balance, self.state.reminded
            case ("pid",):
                return os.getpid()
        return self.state.count


def curve(directory, name):
    return Curve(key=f"{directory}/{name}.key_secret", authorized=str(directory))


async def main(store, lease_s, directory=None, name="host"):
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    security = directory and curve(directory, name)
    async with (
        ActorSystem(name, bind="tcp://127.0.0.1:0", security=security) as system,
        DurableEngine(store, entities=[Wallet], system=system, lease=float(lease_s)),
    ):
        os.write(1, b"started\n")
        await stop.wait()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
