"""The program of real hosts: stored actors that keep the numbers which they are sent."""

import os
from dataclasses import dataclass, field

from holon_actors import StoredActor, handler


@dataclass
class Numbers:
    """A ledger has the calls `range(1, count + 1)` of its one caller, apart from `skipped`."""

    count: int = 0
    skipped: list[int] = field(default_factory=list)
    repeated: list[int] = field(default_factory=list)
    planned: int = 0
    fired: int = 0


class Ledger(StoredActor[Numbers]):
    @handler
    def enter(self, number: int) -> str:
        state = self.state
        if number > state.count:
            state.skipped += range(state.count + 1, number)
            state.count = number
        elif number in state.skipped:
            state.skipped.remove(number)
        else:
            state.repeated.append(number)
        if number % 10 == 0:
            state.planned += 1
            self.remind(str(number), Ledger.fire(), after=2)
        return self.system.name

    @handler
    def fire(self) -> None:
        self.state.fired += 1

    @handler
    def read(self) -> Numbers:
        return self.state


def setup(system):
    if system.name.startswith("host"):
        system.cluster.host(Ledger, store=os.environ["LEDGERS_STORE"])
