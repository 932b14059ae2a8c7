"""Simulated hosts of stored actors, and the actors that several test files use."""

import asyncio
import functools
import inspect
import time
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from typing import Any
from unittest import mock

from holon_actors import Rejected, StoredActor, handler
from holon_actors.durable import admin
from holon_actors.persistence.connection import connect
from holon_actors.persistence.rows import entity_layouts, keys
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import ABSENT, StoreFailure, Write
from holon_actors.testing import Simulation


@dataclass
class Ledger:
    cents: int = 0
    notes: list[str] = field(default_factory=list)


class Account(StoredActor[Ledger], raises=PermissionError):
    @handler
    def add(self, cents: int) -> int:
        self.state.cents += cents
        return self.state.cents

    @handler
    def note(self, text: str | None) -> list[str]:
        if text is not None:
            self.state.notes.append(text)
        return self.state.notes

    @handler
    def close(self) -> None:
        self.delete()

    @handler
    def locate(self) -> str:
        return self.system.name

    @handler
    def plan(self, name: str, cents: int, after: float, every: float | None = None) -> None:
        self.remind(name, Account.add(cents), after=after, every=every)

    @handler
    def plan_monthly(self, name: str, cents: int) -> None:
        self.remind(name, Account.add(cents), cron="0 1 1 * *", tz="Europe/Berlin")

    @handler
    def cancel(self, name: str) -> None:
        self.cancel_reminder(name)


class Meter(Account, save_every=10):
    pass


class Payer(Account):
    """It passes any message on, also one of `Account`'s handlers to another class."""

    @handler
    def pass_on(self, to: Any, messages: list[Any], fails: bool = False) -> None:
        for message in messages:
            self.send(to, message)
        if fails:
            raise PermissionError

    @handler
    async def note_slowly(self, text: str, seconds: float) -> None:
        await asyncio.sleep(seconds)
        self.state.notes.append(text)

    @handler
    def refuse(self, is_final: bool) -> None:
        self.state.notes.append("refused")
        raise Rejected("no") if is_final else PermissionError()

    @handler(concurrent=2)
    async def read_beside(self) -> int:
        return self.state.cents

    @handler
    def say(self, events: list[Any], fails: bool = False) -> None:
        for event in events:
            self.emit(event)
        if fails:
            raise PermissionError


class QuickPayer(Payer, save_every=600):
    pass


class Bank:
    """A cluster of one voter, which is also the caller, and of hosts that share one store."""

    def __init__(self, sim):
        self.sim = sim
        self.caller = sim.node("caller")

    async def host(self, cls, node="a", **options):
        """Start a host, which comes back with the same class after a restart."""

        async def start(system):
            await system.cluster.join("sim://caller", voter=False, timeout=60)
            system.cluster.host(cls, **{"store": self.sim.store()} | options)

        system = self.sim.node(node, start=start)
        await asyncio.sleep(3)
        return system

    async def host_all(self, *classes, node="a", **options):
        """Like `host`, for several classes on one node."""

        async def start(system):
            await system.cluster.join("sim://caller", voter=False, timeout=60)
            for cls in classes:
                system.cluster.host(cls, **{"store": self.sim.store()} | options)

        system = self.sim.node(node, start=start)
        await asyncio.sleep(3)
        for cls in classes:
            self.ref(cls)
        await asyncio.sleep(5)
        return system

    def ref(self, cls, key="ada"):
        return self.caller.cluster.ref(cls, key)

    async def crash_and_restart(self, node="a", down_s=1):
        self.sim.crash(node)
        await asyncio.sleep(down_s)
        self.sim.restart(node)
        await asyncio.sleep(12)

    @contextmanager
    def holding_commits(self):
        """Let the store answer reads, while its commits wait until the end of the block."""
        store = self.sim.store()
        commit = store.commit
        is_open = asyncio.Event()

        async def commit_later(writes):
            await is_open.wait()
            return await commit(writes)

        with mock.patch.object(store, "commit", commit_later):
            yield
        is_open.set()

    def refusing_commits(self):
        """Let the store answer reads and fail all commits, as with a full disk."""
        failure = StoreFailure("the disk is full")
        return mock.patch.object(self.sim.store(), "commit", side_effect=failure)

    def go_back_to(self, rows):
        """Give the store earlier rows of keys again, as a failover to a lagging replica does."""
        self.sim.store().table.rows.update(rows)

    def copy_rows(self):
        return dict(self.sim.store().table.rows)

    def connect(self):
        return connect(self.sim.store())

    async def read_stored(self, cls, key="ada"):
        """Return what `holon entities show` would."""
        return await admin.entity_queries.describe_entity(
            self.connect(), cls._holon_stored_name, key
        )

    async def read_cents(self, cls, key="ada"):
        state = (await self.read_stored(cls, key)).state
        return None if state is None else state["cents"]

    def count_rows(self, prefix):
        return sum(key.startswith(prefix) for key in self.sim.store().table.rows)

    async def list_dead_letters(self):
        return await admin.dead_letters.list_dead_letters(self.connect(), None)


def simulated(test):
    """Run an async test in a simulation. Its first parameter is a `Bank`."""

    @functools.wraps(test)
    def run(*args, **kwargs):
        async def scenario(sim):
            await test(Bank(sim), *args, **kwargs)

        Simulation(seed=1, time_max=20_000, steps_max=10**7).run(scenario)

    signature = inspect.signature(test)
    run.__signature__ = signature.replace(parameters=[*signature.parameters.values()][1:])
    del run.__wrapped__
    return run


async def leave_call(path, name):
    """Store an event for a job as a crash leaves it, at a time at which no host applies it."""
    call = entity_layouts.JobCall("event", [*name], "order-7", event_name="approved")
    row_key = name.job_calls + keys.time(time.time() + 3_600) + keys.number(1)
    with closing(store_at(path)) as store:
        await store.commit([Write(row_key, ABSENT, 1, call.packed())])


async def find_outcome(awaitable):
    """Return the result of an awaitable, or its error."""
    (outcome,) = await asyncio.gather(awaitable, return_exceptions=True)
    return outcome
