"""Releases of one class, real hosts for them, and queries through ordinary drivers."""

import asyncio
import sqlite3
import sys
from contextlib import asynccontextmanager, closing
from dataclasses import field, make_dataclass

from holon_actors import ActorSystem, ConfigError, StoredActor, handler
from tests.support.waiting import until

TABLE = "holon_state_wallet"
FILLING = "holon_filling_wallet"


def make_wallet(columns=(), *, fields=(), convert=None, **options):
    """Return a release whose state has `cents`, `mail`, and `fields` as (name, hint, default)."""
    all_fields = {"cents": (int, 0), "mail": (str | None, None)}
    all_fields |= {name: (hint, default) for name, hint, default in fields}
    purse = make_dataclass(
        "Purse",
        [
            (name, hint, field(default_factory=default) if callable(default) else default)
            for name, (hint, default) in all_fields.items()
        ],
    )
    if columns:  # Holon 0.15.0 has no such option.
        options["columns"] = columns

    class Wallet(StoredActor[purse], **options):
        @handler
        def put(self, changes: dict, deletes: bool = False) -> int:
            if deletes:
                self.delete()
            vars(self.state).update(changes)
            return self.state.cents

        @handler
        def plan(self, changes: dict, after: float) -> None:
            self.remind("later", Wallet.put(changes), after=after)

        if convert is not None:

            @classmethod
            def upgrade(cls, stored_fields, _version):
                return convert(stored_fields)

    return Wallet


class Host:
    """A system that hosts one class."""

    def __init__(self, system, cls):
        self.system = system
        self.cls = cls

    @property
    def states(self):
        (states,) = self.system._keyed_actors.list_states()
        return states

    def ref(self, key):
        return self.system.cluster.ref(self.cls, key)

    async def put(self, key, *, deletes=False, **changes):
        return await self.ref(key).ask(self.cls.put(changes, deletes), timeout=30)

    async def wait_for_obstacle(self, text):
        await until(lambda: text in str(getattr(self.states.table_fill, "obstacle", "")))


@asynccontextmanager
async def hosting(store, cls, **options):
    async with ActorSystem("shop", slow_handler=60, **options) as system:
        system.cluster.host(cls, store=store)
        yield Host(system, cls)


async def store_keys(store, cls, **cents_by_key):
    async with hosting(store, cls) as host:
        await asyncio.gather(*[host.put(key, cents=cents) for key, cents in cents_by_key.items()])


async def find_refusal(store, cls):
    """Return the error with which the only host of a class answers, or None if it serves."""
    async with hosting(store, cls) as host:
        try:
            await host.put("probe")
        except ConfigError as error:
            return str(error)
    return None


def connect(store):
    if "://" not in store:
        return sqlite3.connect(store, isolation_level=None, timeout=30)
    import psycopg

    return psycopg.connect(store, autocommit=True)


def run_sql(store, statement):
    with closing(connect(store)) as database:
        cursor = database.execute(statement)
        return [*map(tuple, cursor.fetchall())] if cursor.description else None


def select(store, columns="key, cents", table=TABLE):
    return run_sql(store, f"SELECT {columns} FROM {table} ORDER BY key")


def list_columns(store, table=TABLE):
    """Return the names of a table's columns, or none if it does not exist."""
    query = f"SELECT name FROM pragma_table_info('{table}')"
    if "://" in store:
        query = f"SELECT column_name FROM information_schema.columns WHERE table_name = '{table}'"
    return {name for (name,) in run_sql(store, query)}


async def wait_for_columns(store, *names, table=TABLE):
    async with asyncio.timeout(30):
        while not list_columns(store, table) >= {*names}:  # noqa: ASYNC110  # A host makes them.
            await asyncio.sleep(0.02)


def main():
    """Host the class without columns until the input ends, as any release can."""

    async def run():
        async with hosting(sys.argv[1], make_wallet(), bind="tcp://127.0.0.1:0") as host:
            print(await host.put("ada", cents=int(sys.argv[2])), flush=True)  # noqa: T201
            await asyncio.to_thread(sys.stdin.read)

    asyncio.run(run())
