"""A call changes the store that its engine names, whoever else hosts the same class."""

import asyncio
from dataclasses import dataclass

import pytest

from holon_actors import (
    ActorSystem,
    AskDeadlock,
    ConfigError,
    DurableEngine,
    Entity,
    StoredActor,
    handler,
)

pytestmark = pytest.mark.system

CLIENTS = {}
LOOPBACK = "tcp://127.0.0.1:0"


@dataclass
class Balance:
    cents: int = 0


class Paying:
    @handler
    def add(self, cents: int) -> int:
        self.state.cents += cents
        return self.state.cents

    @handler
    async def pay(self, store: str, key: str) -> int:
        return await CLIENTS[store].ref(type(self), key).ask(Paying.add(30), timeout=30)


class Tenant(Paying, StoredActor[Balance]):
    pass


class TenantEntity(Paying, Entity[Balance]):
    pass


BOTH_KINDS = pytest.mark.parametrize("cls", [Tenant, TenantEntity])


@pytest.fixture
async def stores(tmp_path):
    paths = {name: str(tmp_path / f"{name}.db") for name in ("east", "west")}
    CLIENTS.update({name: DurableEngine(path) for name, path in paths.items()})
    yield paths
    await asyncio.gather(*(CLIENTS.pop(name).shutdown() for name in paths))


def read(engine, cls, key):
    return engine.ref(cls, key).ask(Paying.add(0), timeout=30)


@BOTH_KINDS
@pytest.mark.parametrize("bind", [None, LOOPBACK])
async def test_a_client_in_a_handler_reaches_the_hosts_of_its_own_store(stores, cls, bind):
    async with (
        ActorSystem("east", bind=LOOPBACK) as east_system,
        ActorSystem("west", bind=bind) as west_system,
        DurableEngine(stores["east"], entities=[cls], system=east_system) as east,
        DurableEngine(stores["west"], entities=[cls], system=west_system) as west,
    ):
        assert await west.ref(cls, "ada").ask(Paying.pay("east", "ada"), timeout=30) == 30
        assert await west.ref(cls, "ada").ask(Paying.pay("west", "bob"), timeout=30) == 30
        assert [await read(east, cls, key) for key in ("ada", "bob")] == [30, 0]
        assert [await read(west, cls, key) for key in ("ada", "bob")] == [0, 30]
        with pytest.raises(AskDeadlock):
            await west.ref(cls, "ada").ask(Paying.pay("west", "ada"), timeout=30)


@BOTH_KINDS
async def test_an_engine_never_asks_the_host_of_another_store_in_its_cluster(stores, cls):
    async with (
        ActorSystem("west", bind=LOOPBACK) as first,
        ActorSystem("east", bind=LOOPBACK) as second,
    ):
        for system in (first, second):
            await system.cluster.join([f"tcp://{first.endpoint}"])
        async with DurableEngine(stores["west"], entities=[cls], system=first) as west:
            await west.ref(cls, "ada").ask(Paying.add(1), timeout=30)
            async with DurableEngine(stores["east"], entities=[cls], system=second) as east:
                with pytest.raises(ConfigError, match=r"another store.*its own cluster"):
                    await east.ref(cls, "ada").ask(Paying.add(100), timeout=30)
            assert await read(west, cls, "ada") == 1


@BOTH_KINDS
async def test_a_member_that_hosts_nothing_asks_the_store_of_its_engine(stores, cls):
    async with (
        ActorSystem("west", bind=LOOPBACK) as first,
        ActorSystem("web", bind=LOOPBACK) as member,
        ActorSystem("east", bind=LOOPBACK) as outsider,
    ):
        for system in (first, member):
            await system.cluster.join([f"tcp://{first.endpoint}"])
        async with (
            DurableEngine(stores["west"], entities=[cls], system=first) as west,
            DurableEngine(stores["east"], entities=[cls], system=outsider) as east,
            DurableEngine(stores["east"], system=member) as client,
        ):
            await member.cluster.ref(cls._holon_stored_name, "ada").ask(Paying.add(1), timeout=30)
            await client.ref(cls, "ada").ask(Paying.add(100), timeout=30)
            assert [await read(engine, cls, "ada") for engine in (west, east)] == [1, 100]
