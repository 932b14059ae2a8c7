"""Accounts as stored actors. A transfer counts once, through moves and crashes of their hosts.

holon node examples/accounts.py --setup examples/accounts.py:setup
"""

from dataclasses import dataclass

from holon_actors import ActorSystem, Rejected, StoredActor, handler

STORE = "accounts.db"  # Several machines need "postgresql://..." instead.
OPENING_CENTS = 100_000


@dataclass
class Balance:
    cents: int = OPENING_CENTS


class Account(StoredActor[Balance]):
    @handler
    def pay(self, to: str, cents: int) -> None:
        if not 0 < cents <= self.state.cents:
            raise Rejected(f"{self.key} cannot pay {cents} cents")
        self.state.cents -= cents
        self.send(Account.ref(to), Account.credit(cents))  # This is stored with the debit.

    @handler
    def credit(self, cents: int) -> None:
        self.state.cents += cents

    @handler
    def read(self) -> int:
        return self.state.cents

    @handler
    def locate(self) -> str:
        return self.system.name


def setup(system: ActorSystem) -> None:
    system.cluster.host(Account, store=STORE)
