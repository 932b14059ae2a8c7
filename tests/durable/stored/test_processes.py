"""Three voters, three hosts and a gateway on PostgreSQL, under load, with every kind of failure.

With `HOLON_SOAK=1`, the failures repeat for ten minutes.
"""

import asyncio
import os
import signal
import sys
import time
from collections import defaultdict
from contextlib import suppress
from itertools import count

import pytest

from holon_actors import ActorError, ActorSystem, NodeUnreachable
from holon_actors.durable import StoreUnavailable
from tests.durable.stored import ledgers
from tests.durable.stored.ledgers import Ledger
from tests.examples.pages import REPOSITORY
from tests.support.ports import free_ports
from tests.support.services.postgres import running_postgres
from tests.support.short_paths import socket_directory
from tests.support.soak import SOAK
from tests.support.waiting import until

pytestmark = [pytest.mark.services("postgres"), pytest.mark.full, pytest.mark.timeout(1_200)]

KEYS = [f"ledger-{number}" for number in range(60)]
VOTERS = ("voter0", "voter1", "voter2")
HOSTS = ("host0", "host1", "host2")
LOAD_S = 600 if SOAK else 0


class Fleet:
    """The `holon node` processes, and the gateway in this one, which keeps the outside record."""

    def __init__(self, directory, store):
        self.ports = dict(zip((*VOTERS, *HOSTS), free_ports(6), strict=True))
        self.seeds = [f"tcp://127.0.0.1:{self.ports[name]}" for name in VOTERS]
        self.variables = os.environ | {
            "LEDGERS_STORE": store,
            "PYTHONPATH": str(REPOSITORY),
            "XDG_RUNTIME_DIR": directory,
        }
        self.processes = {}
        self.gateway = ActorSystem("gateway", bind="tcp://127.0.0.1:0", attach=False)
        self.confirmed = defaultdict(set)
        self.failed_count = 0
        self.hosts_by_key = {}

    async def start(self, name):
        # The module is given by its name, so that the hosts and the gateway have the same classes.
        arguments = ["node", ledgers.__name__, f"--setup={ledgers.__name__}:setup", "--json"]
        arguments += [f"--name={name}", f"--bind=tcp://127.0.0.1:{self.ports[name]}"]
        arguments += [f"--join={','.join(self.seeds)}", *["--non-voter"] * (name in HOSTS)]
        process = self.processes[name] = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "holon_actors", *arguments),
            env=self.variables,
            stdout=asyncio.subprocess.PIPE,
        )
        assert await process.stdout.readline(), f"{name} has ended"

    async def stop(self, name, signal_number):
        process = self.processes.pop(name)
        with suppress(ProcessLookupError):
            process.send_signal(signal_number)
        return await process.wait()

    async def close(self):
        await self.gateway.shutdown(1)
        for name in list(self.processes):
            await self.stop(name, signal.SIGKILL)

    async def keep_entering(self, key):
        ledger = self.gateway.cluster.ref(Ledger, key)
        for number in count(1):
            try:
                self.hosts_by_key[key] = await ledger.ask(Ledger.enter(number))
            except (ActorError, StoreUnavailable):
                self.failed_count += 1
            else:
                self.confirmed[key].add(number)
            await asyncio.sleep(0.1)  # A pace like this leaves the cores to the servers.

    async def wait_for_hosts(self, *names):
        """Wait until all keys have had a further reply, and exactly these hosts give them."""
        self.hosts_by_key.clear()

        def is_served():
            return len(self.hosts_by_key) == len(KEYS) and {*self.hosts_by_key.values()} == {*names}

        await until(is_served, 180)


async def fail_in_every_way(fleet, postgres, round_number):
    host = HOSTS[round_number % len(HOSTS)]
    others = [name for name in HOSTS if name != host]
    for name in (VOTERS[round_number % len(VOTERS)], host):
        assert await fleet.stop(name, signal.SIGTERM) == 0
        await fleet.start(name)
        await fleet.wait_for_hosts(*HOSTS)

    await fleet.stop(host, signal.SIGKILL)
    await fleet.wait_for_hosts(*others)
    await fleet.start(host)
    await fleet.wait_for_hosts(*HOSTS)

    fleet.processes[host].send_signal(signal.SIGSTOP)
    await fleet.wait_for_hosts(*others)
    fleet.processes[host].send_signal(signal.SIGCONT)
    await fleet.wait_for_hosts(*HOSTS)

    await asyncio.to_thread(postgres.kill)
    await asyncio.to_thread(postgres.ensure_running)
    await fleet.wait_for_hosts(*HOSTS)


async def read_when_fired(ledger):
    """Return the state of a ledger, once its host has taken over and its reminders have fired."""
    async with asyncio.timeout(120):
        while True:
            with suppress(NodeUnreachable):
                numbers = await ledger.ask(Ledger.read(), timeout=60)
                if numbers.fired >= numbers.planned:
                    return numbers
            await asyncio.sleep(0.2)


async def test_no_confirmed_change_is_lost_or_doubled(record_property):
    with running_postgres() as postgres, socket_directory() as directory:
        fleet = Fleet(directory, postgres.new_database())
        try:
            await asyncio.gather(*map(fleet.start, VOTERS))
            await asyncio.gather(*map(fleet.start, HOSTS))
            await fleet.gateway.cluster.join(fleet.seeds, timeout=60, voter=False)
            ends_at = time.monotonic() + LOAD_S
            async with asyncio.TaskGroup() as tasks:
                callers = [tasks.create_task(fleet.keep_entering(key)) for key in KEYS]
                await fleet.wait_for_hosts(*HOSTS)
                for round_number in count():
                    await fail_in_every_way(fleet, postgres, round_number)
                    if time.monotonic() > ends_at:
                        break
                for caller in callers:
                    caller.cancel()

            # New hosts have nothing but what the store has.
            for name in HOSTS:
                await fleet.stop(name, signal.SIGKILL)
            await fleet.start(HOSTS[0])
            for key in KEYS:
                numbers = await read_when_fired(fleet.gateway.cluster.ref(Ledger, key))
                stored = set(range(1, numbers.count + 1)) - set(numbers.skipped)
                assert fleet.confirmed[key] <= stored
                assert numbers.repeated == []
                assert numbers.fired == numbers.planned == sum(n % 10 == 0 for n in stored)
        finally:
            await fleet.close()
    record_property("rounds", round_number + 1)
    record_property("confirmed", sum(map(len, fleet.confirmed.values())))
    record_property("failed", fleet.failed_count)
