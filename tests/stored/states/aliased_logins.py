"""Adds a login to a store, and prints all. Validating a stored value again would refuse it."""

import asyncio
import sys
from dataclasses import dataclass, field
from typing import Annotated

from pydantic import AfterValidator

from holon_actors import ActorSystem, StoredActor, StoredDict, handler

type Hashed = Annotated[str, AfterValidator(str.swapcase)]


@dataclass
class Hashes:
    listed: list[Hashed] = field(default_factory=list)
    entries: StoredDict[Hashed, Hashed] = field(default_factory=StoredDict)


class Logins(StoredActor[Hashes]):
    @handler
    def add(self) -> list[str]:
        hashes = self.state
        login = f"a{len(hashes.listed)}"
        hashes.listed.append(login)
        hashes.entries[login] = login
        return [*hashes.listed, *hashes.entries, *hashes.entries.values()]


async def add_login(store: str) -> None:
    async with ActorSystem("logins") as system:
        system.cluster.host(Logins, store=store)
        print(*await system.cluster.ref(Logins, "all").ask(Logins.add()))  # noqa: T201


def main() -> None:
    asyncio.run(add_login(sys.argv[1]))
