"""Runs `ledgers` on three hosts, two callers and PostgreSQL.

Each of those has a network namespace of its own, and the nodes have keys. The test's process is
outside of that network. It reaches the callers through pipes, and PostgreSQL by a Unix socket.
"""

import asyncio
import json
import signal
import sys
import time
from asyncio.subprocess import PIPE
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

from holon_transports.keys import write_key_pair

from tests.hosts.network import Network, missing, refused
from tests.stored import ledger_callers, ledgers
from tests.stored.ledger_record import Seen, Stored, find_faults
from tests.stored.ledgers import KEYS, Summary
from tests.support.last_release import THIS_VERSION
from tests.support.services.postgres import PASSWORD, USER, PostgresServer
from tests.support.services.server import ServiceMissing, skip_or_fail
from tests.support.short_paths import socket_directory

HOSTS = ("host0", "host1", "host2")
CALLERS = tuple(ledger_callers.KEYS_OF_CALLER)
DATABASE = "database"
WITHIN_S = 180
POLL_S = 0.2


class HostedPostgres(PostgresServer):
    """A server in the namespace `DATABASE`. The hosts reach it at `store_url`."""

    def __init__(self, folder, network):
        address = network.address(DATABASE)
        super().__init__(folder, f"listen_addresses={address}", f"unix_socket_directories={folder}")
        self.make_files()
        with (folder / "data/pg_hba.conf").open("a") as rules:
            rules.write("host all all samenet scram-sha-256\n")
        self.url = f"postgresql://{USER}:{PASSWORD}@/postgres?host={folder}&port={self.port}"
        self.store_url = f"postgresql://{USER}:{PASSWORD}@{address}:{self.port}/postgres"
        # Only root may enter a namespace, so the user changes after that.
        user = self.spawn_options.pop("user")
        group = self.spawn_options.pop("group")
        as_user = ("setpriv", f"--reuid={user}", f"--regid={group}", "--clear-groups")
        self._command = [*network.command(DATABASE), *as_user, *self._command]


class Fleet:
    """The processes. `setup` is the hosts' function of that name, as "module:function"."""

    def __init__(self, directory, network, postgres, setup):
        self.network = network
        self.postgres = postgres
        self.processes = {}
        self._directory = directory
        self._setup = setup
        self._keys = directory / "keys"
        for name in (*HOSTS, *CALLERS):
            write_key_pair(self._keys, name)
        self._seeds = ",".join(f"tcp://{network.endpoint(name)}?peer={name}" for name in HOSTS)

    async def start(self, name):
        if name in CALLERS:
            arguments = (name, self._seeds, str(self._keys))
            command = THIS_VERSION.command(ledger_callers.__name__, *arguments)
        else:
            # The module is given by its name, so that hosts and callers have the same classes.
            command = [sys.executable, "-m", "holon_actors", "node", ledgers.__name__, "--json"]
            command += [f"--name={name}", f"--bind=tcp://{self.network.endpoint(name)}"]
            command += [f"--security={self._keys / name}.key_secret", f"--authorized={self._keys}"]
            command += [f"--setup={self._setup}"]
        variables = {"LEDGERS_STORE": self.postgres.store_url, "XDG_RUNTIME_DIR": self._directory}
        self.processes[name] = await asyncio.create_subprocess_exec(
            *self.network.command(name),
            *command,
            env=THIS_VERSION.environment | variables,
            stdin=PIPE,
            stdout=PIPE,
            limit=2**30,  # One line has all histories of a caller.
        )
        await self._read_line(name)

    async def stop(self, name, signal_number):
        """Send a signal to a process, and return its exit code."""
        process = self.processes[name]
        with suppress(ProcessLookupError):
            process.send_signal(signal_number)
        await process.communicate()
        del self.processes[name]
        return process.returncode

    async def close(self):
        for name in list(self.processes):
            await self.stop(name, signal.SIGKILL)

    async def _read_line(self, name):
        async with asyncio.timeout(WITHIN_S):
            line = await self.processes[name].stdout.readline()
        assert line, f"{name} has ended"
        return json.loads(line)

    async def _order(self, caller, method):
        self.processes[caller].stdin.write(f"{method}\n".encode())
        return await self._read_line(caller)

    async def _order_all(self, method):
        """Call a method of all callers, and merge the results by their keys."""
        results = {}
        for caller in CALLERS:
            results.update(await self._order(caller, method) or {})
        return results

    async def count_outcomes(self, callers=CALLERS):
        """Return how many asks have ended with "replies", and with each class of errors."""
        outcomes = Counter()
        for caller in callers:
            outcomes.update(await self._order(caller, "get_outcomes"))
        return outcomes

    async def wait_for_outcomes(self, outcome, count=1, callers=CALLERS):
        """Wait until so many further asks have ended with "replies", or with a class of errors."""
        before = await self.count_outcomes(callers)
        async for _ in _poll():
            outcomes = await self.count_outcomes(callers) - before
            if outcomes[outcome] >= count:
                return
        raise AssertionError(f"expected {count} x {outcome}, but the callers have had {outcomes}")

    async def wait_for_hosts(self, *names):
        """Wait until all keys have had a further reply, and exactly these hosts give them."""
        await self._order_all("forget_hosts")
        async for _ in _poll():
            hosts_by_key = await self._order_all("get_hosts")
            if len(hosts_by_key) == len(KEYS) and set(hosts_by_key.values()) == set(names):
                return
        raise AssertionError(f"expected replies of {names} for all keys, but got {hosts_by_key}")

    async def finish(self, within_s=WITHIN_S):
        """Stop the load, and return the faults that remain after `within_s`."""
        await self._order_all("rest")
        # A new host has nothing but what the store has.
        for name in HOSTS:
            if name in self.processes:
                await self.stop(name, signal.SIGKILL)
        await self.start(HOSTS[0])
        await self._order_all("read_stored")
        # The last messages, reminders and events may still be on their way.
        async for _ in _poll(within_s):
            faults = find_faults(await self._read_seen(), await self._read_stored())
            if not faults:
                break
        return faults

    async def count_transfers(self):
        """Return how many transfers the callers have had confirmed."""
        return sum((await self._order_all("count_transfers")).values())

    async def _read_seen(self):
        seen_by_key = await self._order_all("get_seen")
        return {key: Seen(**seen) for key, seen in seen_by_key.items()}

    async def _read_stored(self):
        stored_by_key = await self._order_all("read_stored")
        return {
            key: Stored(Summary(**stored["state"]), stored["history"])
            for key, stored in stored_by_key.items()
        }


async def _poll(within_s=WITHIN_S):
    """Yield at once, and then again and again until the time is over."""
    ends_at = time.monotonic() + within_s
    yield
    while time.monotonic() < ends_at:
        await asyncio.sleep(POLL_S)
        yield


@asynccontextmanager
async def running_fleet(setup=f"{ledgers.__name__}:setup"):
    """Yield a fleet under load. Skips the test if the machine cannot run one, except in CI."""
    objection = missing() or refused()
    if objection is not None:
        skip_or_fail(ServiceMissing(objection))
    async with AsyncExitStack() as stack:
        directory = Path(stack.enter_context(socket_directory()))
        data_directory = Path(stack.enter_context(socket_directory()))
        network = Network((*HOSTS, *CALLERS, DATABASE))
        stack.callback(network.close)
        network.build()
        try:
            postgres = HostedPostgres(data_directory, network)
        except ServiceMissing as error:
            skip_or_fail(error)
        stack.callback(postgres.stop)
        postgres.start()
        fleet = Fleet(directory, network, postgres, setup)
        stack.push_async_callback(fleet.close)
        for names in (HOSTS, CALLERS):
            async with asyncio.TaskGroup() as tasks:
                for name in names:
                    tasks.create_task(fleet.start(name))
        await fleet.wait_for_hosts(*HOSTS)
        yield fleet
