"""What the SQL table of a stored actor costs.

    python -m benchmarks.sql_tables write STORE
    python -m benchmarks.sql_tables keys STORE && python -m benchmarks.sql_tables fill STORE

STORE is a new SQLite file, or an empty database of a PostgreSQL on this machine. `write` compares
the CPU time of a write with five columns and without, with that of the server. `keys` stores a
million states in bulk. `fill` deploys their columns beside a caller, and then times a query.
"""

import argparse
import asyncio
import random
import sqlite3
import statistics
import time
from contextlib import closing, suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

import psutil

from holon_actors import ActorSystem, StoredActor, handler
from holon_actors.persistence.rows import EntityHead, Name
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import ABSENT, Write
from holon_actors.stored.states.class_codecs import make_codec

COLUMNS = ["category", "status", "seller", "cents", "ends_at"]
START = datetime(2030, 1, 1, tzinfo=UTC)
ROUNDS = 7
BATCH_KEYS = 5_000
ASK_EVERY_S = 0.02
INDEX = "CREATE INDEX first_to_end ON holon_state_auction (category, status, ends_at)"
FIRST_PAGE = """
    SELECT key, cents FROM holon_state_auction
    WHERE category = 'category-7' AND status = 'open' ORDER BY ends_at LIMIT 20
"""


@dataclass
class Lot:
    category: str = "art"
    status: str = "open"
    seller: str = "ada@example.com"
    cents: int = 0
    ends_at: datetime = START


class Plain(StoredActor[Lot]):
    @handler
    def bid(self) -> None:
        self.state.cents += 1


class Auction(Plain, columns=COLUMNS):
    pass


def connect(store: str) -> Any:
    if "://" not in store:
        return sqlite3.connect(store, isolation_level=None)
    import psycopg  # SQLite needs no driver.

    return psycopg.connect(store, autocommit=True)


def find_server(store: str) -> psutil.Process | None:
    """Return the parent of all processes of PostgreSQL, or None for SQLite."""
    if "://" not in store:
        return None
    with closing(connect(store)) as database:
        (backend,) = database.execute("SELECT pg_backend_pid()").fetchone()
        return psutil.Process(backend).parent()


def read_cpu_s(server: psutil.Process | None) -> float:
    """Return the CPU time of this process, and of the server's children, also the ended ones."""
    total_s = time.process_time()
    if server is not None:
        total_s += sum(server.cpu_times()[:4])
        for child in server.children():
            with suppress(psutil.NoSuchProcess):
                total_s += sum(child.cpu_times()[:2])
    return total_s


async def compare_writes(store: str) -> None:
    """Each caller has a key of its own, so each ask is one write. The classes take turns."""
    server = find_server(store)
    async with ActorSystem("market") as system:
        for cls in (Plain, Auction):
            system.cluster.host(cls, store=store)

        async def call(cls: type[Plain], key: str, ask_count: int) -> None:
            ref = system.cluster.ref(cls, key)
            for _ in range(ask_count):
                await ref.ask(Plain.bid(), timeout=60)

        async def measure(cls: type[Plain], key_count: int, ask_count: int) -> float:
            before_s = read_cpu_s(server)
            await asyncio.gather(*[call(cls, str(key), ask_count) for key in range(key_count)])
            return (read_cpu_s(server) - before_s) / (key_count * ask_count) * 1e6

        for key_count, ask_count in ((1, 500), (100, 50)):
            times_us: dict[type[Plain], list[float]] = {Plain: [], Auction: []}
            for cls in [Plain, Auction] * (1 + ROUNDS):  # The first round is a warm-up.
                times_us[cls].append(await measure(cls, key_count, ask_count))
            plain_us, table_us = (statistics.median(rounds[1:]) for rounds in times_us.values())
            costs = f"{plain_us:.0f} µs without columns, {table_us:.0f} µs with five"
            print(f"{key_count} keys at a time: {costs}, {table_us / plain_us:.2f}x")


async def store_keys(address: str, key_count: int) -> None:
    """Write the heads that a release without columns would have left."""
    codec = make_codec(Auction)
    loaded = codec.new_state()
    with closing(store_at(address)) as store:
        for first in range(0, key_count, BATCH_KEYS):
            writes = []
            for number in range(first, min(first + BATCH_KEYS, key_count)):
                loaded.state.category = f"category-{number % 50}"
                loaded.state.cents = number
                loaded.state.ends_at = START + timedelta(seconds=random.randrange(10**7))
                name = Name(codec.name, f"{number:07}")
                head = EntityHead(*name, version=codec.version, state=codec.dump(*loaded))
                writes.append(Write(name.head, ABSENT, random.getrandbits(62) + 1, head.packed()))
            await store.commit(writes)


async def fill(store: str, key_count: int) -> None:
    """Ask a random key every 20 ms. Nearly each of them has to be loaded."""
    latencies_s = []
    started = time.monotonic()
    async with ActorSystem("market") as system:
        system.cluster.host(Auction, store=store)
        await system.cluster.ref(Auction, "0000000").ask(Plain.bid(), timeout=60)
        (states,) = system._keyed_actors.list_states()
        while states.table_fill is not None:
            ref = system.cluster.ref(Auction, f"{random.randrange(key_count):07}")
            asked_at = time.monotonic()
            await ref.ask(Plain.bid(), timeout=60)
            latencies_s.append(time.monotonic() - asked_at)
            await asyncio.sleep(ASK_EVERY_S)
        print(f"fill of {key_count:,} keys: {time.monotonic() - started:.0f} s")
    latencies_s.sort()
    median_ms, p99_ms, longest_ms = (
        1e3 * latencies_s[round(share * (len(latencies_s) - 1))] for share in (0.5, 0.99, 1)
    )
    times = f"median {median_ms:.0f} ms, p99 {p99_ms:.0f} ms, longest {longest_ms:.0f} ms"
    print(f"{len(latencies_s):,} asks meanwhile: {times}")
    time_query(store, key_count)


def time_query(store: str, key_count: int) -> None:
    with closing(connect(store)) as database:
        assert (
            database.execute("SELECT count(*) FROM holon_state_auction").fetchone()[0] == key_count
        )
        database.execute(INDEX)
        times_s = []
        for _ in range(1_000):
            started = time.perf_counter()
            database.execute(FIRST_PAGE).fetchall()
            times_s.append(time.perf_counter() - started)
    print(f"the first 20 keys, with an index: median {1e3 * statistics.median(times_s):.2f} ms")


def main(arguments: list[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("work", choices=["write", "keys", "fill"])
    parser.add_argument("store")
    parser.add_argument("--keys", type=int, default=1_000_000)
    options = parser.parse_args(arguments)
    if options.work == "write":
        asyncio.run(compare_writes(options.store))
    else:
        asyncio.run((store_keys if options.work == "keys" else fill)(options.store, options.keys))


if __name__ == "__main__":
    main()
