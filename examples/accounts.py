"""Accounts as stored actors. They keep their money through moves and crashes of their hosts.

holon node examples/accounts.py --setup examples/accounts.py:setup
"""

from dataclasses import dataclass

from holon_actors import ActorSystem, Rejected, StoredActor, handler

STORE = "accounts.db"  # Several machines need "postgresql://..." instead.


@dataclass
class Balance:
    cents: int = 0


class Account(StoredActor[Balance], columns=["cents"]):
    @handler
    def add(self, cents: int) -> None:
        if self.state.cents + cents < 0:
            raise Rejected(f"{self.key} cannot pay {-cents} cents")
        self.state.cents += cents

    @handler
    def locate(self) -> str:
        return self.system.name


def setup(system: ActorSystem) -> None:
    system.cluster.host(Account, store=STORE)
