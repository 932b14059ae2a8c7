"""Hosts of entities in real processes that are killed, frozen and restarted, under asks."""

from __future__ import annotations

import asyncio
import itertools
import operator
import random
import shutil
import signal
from contextlib import suppress

import pytest
from holon_transports.keys import write_key_pair

from holon_actors import ActorSystem, AskTimeout
from holon_actors.durable import DurableEngine
from holon_actors.testing.linearizability import Operation, check_linearizable
from tests.durable.test_processes import NEVER_S, engines  # noqa: F401  # a fixture
from tests.stored.entities.entity_process import Wallet, curve
from tests.support.services.postgres import PASSWORD
from tests.support.soak import runs
from tests.support.waiting import until

pytestmark = pytest.mark.system


class Counters:
    """The model: each key counts its calls of "add"."""

    def initial(self):
        return 0

    def partition(self, call):
        return call[1]

    def apply(self, count, call):
        count += call[0] == "add"
        return count, count


class Callers:
    """Callers that add and read. Each "add" also transfers 1, and every fifth sets a reminder."""

    def __init__(self, hosts, count):
        self.hosts, self.count, self.history = hosts, count, []
        self.keys = [f"k{number}" for number in range(max(count // 2, 8))]
        self.replies = [0] * count
        self._clock = itertools.count()

    async def _call(self, caller, faults):
        while not faults.done():
            key, verb = random.choice(self.keys), random.choice(["add", "read"])
            start = next(self._clock)
            ask_id = f"ask-{start}" if start % 4 == 0 else None
            ref = self.hosts.client.ref(Wallet, key)
            result = await ref.ask((verb, random.choice(self.keys)), 100, ask_id)
            operation = Operation(
                client=caller, call=(verb, key), result=result, start=start, end=next(self._clock)
            )
            self.history.append(operation)
            self.replies[caller] += 1

    async def progress(self):
        """Return when each caller has had two more replies, so that none is stuck."""
        wanted = [count + 2 for count in self.replies]
        await until(lambda: all(map(operator.ge, self.replies, wanted)), 100)

    async def owner(self):
        """Return the process that owns the first key."""
        pid = await self.hosts.client.ref(Wallet, self.keys[0]).ask(("pid",), 100)
        return next(each for each in self.hosts.started if each.pid == pid)

    async def during(self, faults):
        """Call for as long as `faults` runs, and check the outcome. No ask may fail."""
        async with asyncio.TaskGroup() as group:
            task = group.create_task(faults)
            for caller in range(self.count):
                group.create_task(self._call(caller, task))
        verdict = check_linearizable(self.history, Counters())
        assert verdict, verdict.explanation
        added = [sum(each.call == ("add", key) for each in self.history) for key in self.keys]
        wanted = [(count, [*range(5, count + 1, 5)]) for count in added]
        refs = [self.hosts.client.ref(Wallet, key) for key in self.keys]
        found = total = None
        with suppress(TimeoutError):
            async with asyncio.timeout(60):
                while (found, total) != (wanted, 0):  # messages and reminders are still to come
                    totals = await asyncio.gather(*(ref.ask(("totals",)) for ref in refs))
                    found = [(count, sorted(reminded)) for count, _, reminded in totals]
                    total = sum(balance for _, balance, _ in totals)
        assert (found, total) == (wanted, 0)
        log = self.hosts.log.read_text()
        assert "Traceback" not in log, log
        assert PASSWORD not in log


@pytest.fixture
def hosts(engines):  # noqa: F811
    engines.module = "tests.stored.entities.entity_process"
    return engines


async def test_killed_and_frozen_hosts_lose_nothing_and_send_no_stale_reply(hosts, store_url):
    hosts.use(store_url, 1.0)
    await asyncio.gather(*(hosts.start() for _ in range(3)))
    callers = Callers(hosts, 8)

    async def faults():
        for turn in range(runs(10, quick=1)):
            if turn:
                await hosts.start()
            await callers.progress()
            await hosts.kill(await callers.owner())
            await callers.progress()
            frozen = await callers.owner()
            frozen.send_signal(signal.SIGSTOP)
            with suppress(TimeoutError):  # if it was frozen in a commit, SQLite blocks the others
                async with asyncio.timeout(4 if "://" not in hosts.store else None):
                    await callers.progress()
            frozen.send_signal(signal.SIGCONT)
        await callers.progress()

    await callers.during(faults())


@pytest.mark.full
async def test_a_rolling_restart_of_three_hosts_under_64_callers_fails_no_ask(hosts, store_url):
    hosts.use(store_url, NEVER_S)
    running = await asyncio.gather(*(hosts.start() for _ in range(3)))
    callers = Callers(hosts, 64)

    async def restart():
        for _ in range(3 * runs(5, quick=1)):
            await callers.progress()
            running[0].terminate()
            assert await running.pop(0).wait() == 0
            running.append(await hosts.start())
        await callers.progress()

    await callers.during(restart())


@pytest.mark.services("postgres")
async def test_postgres_is_killed_and_restarted_during_asks(hosts, postgres, postgres_url):
    hosts.use(postgres_url, 2.0)
    await asyncio.gather(hosts.start(), hosts.start())
    callers = Callers(hosts, 8)

    async def interrupt():
        for _ in range(runs(5, quick=1)):
            await callers.progress()
            await asyncio.to_thread(postgres.kill)
            await asyncio.to_thread(postgres.start)
            await callers.progress()
            await asyncio.to_thread(postgres.restart)
        await callers.progress()

    await callers.during(interrupt())


async def test_a_host_with_keys_answers_only_clients_that_it_knows(hosts, tmp_path):
    known, other = tmp_path / "known", tmp_path / "other"
    for directory, name in ((known, "host"), (known, "friend"), (other, "stranger")):
        write_key_pair(directory, name)
    shutil.copy(known / "host.key", other)
    hosts.use(tmp_path / "store.db", 1.0)
    await hosts.start(str(known), "host")

    async def ask_as(name, directory, timeout=30):
        async with ActorSystem(name, security=curve(directory, name)) as system:
            client = DurableEngine(hosts.store, system=system)
            try:
                return await client.ref(Wallet, "ada").ask(("add", "bob"), timeout)
            finally:
                await client.shutdown()

    without_keys = hosts.client.ref(Wallet, "ada").ask(("add", "bob"), 8)
    errors = await asyncio.gather(
        without_keys, ask_as("stranger", other, 8), return_exceptions=True
    )
    for error in errors:
        assert isinstance(error, AskTimeout)
        assert "key" in str(error)
    assert await ask_as("friend", known) == 1
