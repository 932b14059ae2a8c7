"""A group goes from the last release to this version and back, member by member, under load."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from holon_actors import ActorNotFound, ActorStopped, ActorSystem, NodeUnreachable
from holon_actors.distributed.consensus import RaftClient, RaftError, RaftGroup, RaftStatus
from holon_actors.distributed.consensus.client.request_sender import member_address
from holon_actors.distributed.consensus.machines import KeyValue
from holon_actors.distributed.consensus.machines.key_value import GetLock, KeyValueStore
from holon_actors.distributed.consensus.wire.requests import ChangeMembers, Describe, HandOver
from holon_actors.testing import Operation, check_linearizable, models
from tests.distributed.consensus.processes.cluster import Processes
from tests.distributed.consensus.processes.load import (
    History,
    read_all,
    read_operations,
    run_load,
)
from tests.distributed.consensus.processes.two_groups import REGISTERS, STORE, Note
from tests.support.last_release import THIS_VERSION, Release
from tests.support.ports import free_ports
from tests.support.waiting import until

FOUNDERS = ("m0", "m1", "m2")
LIMIT_S = 100.0


class Upgrade:
    """Two groups with the same members, and what their clients did."""

    def __init__(self, folder: Path, system: ActorSystem) -> None:
        ports = free_ports(len(FOUNDERS) + 2)
        self.addresses = {f"m{n}": f"tcp://127.0.0.1:{port}" for n, port in enumerate(ports)}
        self.processes = Processes(folder, {name: self.addresses[name] for name in FOUNDERS})
        self.system = system
        self.clients: dict[str, RaftClient] = {}

    async def enter(self, stack: contextlib.AsyncExitStack) -> None:
        """Connect the clients of both groups."""
        for group in (REGISTERS, STORE):
            client = RaftGroup.client(self.processes.members, group=group, system=self.system)
            self.clients[group] = await stack.enter_async_context(client)

    async def status(self, group: str, name: str) -> RaftStatus:
        """The status of a member, once it has started."""
        ref = self.system.ref(member_address(group, name, self.addresses[name]))
        async with asyncio.timeout(LIMIT_S):
            while True:
                try:
                    status: RaftStatus = await ref.ask(Describe(), timeout=LIMIT_S)
                except ActorNotFound, ActorStopped, NodeUnreachable:
                    await asyncio.sleep(0.05)
                else:
                    return status

    async def change(self, name: str, request: Any, done: Callable[[RaftStatus], bool]) -> None:
        """Have both groups change, until it shows in the status of a member. On a busy machine a
        new member may be too slow at first, or a leader be lost.
        """
        for group, client in self.clients.items():
            async with asyncio.timeout(LIMIT_S):
                while not done(await self.status(group, name)):
                    with contextlib.suppress(RaftError):
                        await client._calls.change(request, LIMIT_S)

    async def lead(self, name: str) -> None:
        """Have a member lead both groups."""
        await self.change(name, HandOver(name), lambda status: status.leads)

    async def replace(self, name: str, release: Release) -> None:
        """Start a member with another version, and wait until it has caught up."""
        await self.processes.stop(name)
        await self.processes.start_as(release, name)
        await self.caught_up(name)

    async def caught_up(self, name: str) -> None:
        for group, client in self.clients.items():
            await client.read(GetLock("none") if group == STORE else "none", timeout=LIMIT_S)
            leader = client.leader or name
            due = (await self.status(group, leader)).commit_index
            while (await self.status(group, name)).applied_index < due:  # noqa: ASYNC110
                await asyncio.sleep(0.01)

    async def add_and_remove(self, name: str, release: Release) -> None:
        """Have a new member take part for a while. It gets snapshots of the leaders."""
        self.processes.members = {name: self.addresses[name]}
        await self.processes.start_as(release, name, join=True)
        for group in self.clients:
            await self.status(group, name)  # it has started

        def votes(status: RaftStatus) -> bool:
            return name in [member.name for member in status.members if member.voter]

        added = ChangeMembers({name: self.addresses[name]}, {}, [], [], [])
        await self.change(name, added, votes)
        await self.caught_up(name)
        for group in self.clients:
            assert (await self.status(group, name)).snapshot_index > 0
        removed = ChangeMembers({}, {}, [], [], [name])
        await self.change(FOUNDERS[0], removed, lambda status: not votes(status))
        await self.processes.kill(name)
        self.processes.members = {each: self.addresses[each] for each in FOUNDERS}


@pytest.fixture
async def upgrade(tmp_path: Path) -> AsyncIterator[Upgrade]:
    async with contextlib.AsyncExitStack() as stack:
        system = await stack.enter_async_context(ActorSystem("admin"))
        upgrade = Upgrade(tmp_path, system)
        stack.push_async_callback(upgrade.processes.close)
        yield upgrade


@contextlib.asynccontextmanager
async def load_of(release: Release, members: dict[str, str], found: list[Operation]) -> Any:
    """Have clients of a release work, and add what they did."""
    process = await asyncio.create_subprocess_exec(
        *release.command("tests.distributed.consensus.processes.load", "1", REGISTERS),
        *(f"{name}={url}" for name, url in members.items()),
        env=release.environment,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        yield
        printed, _ = await process.communicate(b"")  # which closes its input
        assert process.returncode == 0
        found += read_operations(printed)
    finally:
        if process.returncode is None:
            process.kill()
            await process.communicate()


async def write_notes(kv: KeyValueStore, stop: asyncio.Event, notes: list[int]) -> None:
    """Store one note after the other, and list those that were acknowledged."""
    number = 0
    while not stop.is_set():
        if await kv.compare_and_set(f"note/{number:05}", None, Note(number)):
            notes.append(number)
        number += 1


@pytest.mark.full
@pytest.mark.timeout(300)
async def test_a_group_is_upgraded_and_taken_back_while_clients_work(
    upgrade: Upgrade, previous_release: Release
) -> None:
    processes, history, stop = upgrade.processes, History(), asyncio.Event()
    notes: list[int] = []
    for name in FOUNDERS:
        await processes.start_as(previous_release, name)
    async with contextlib.AsyncExitStack() as stack:
        await upgrade.enter(stack)
        kv = KeyValue.client(upgrade.clients[STORE], timeout=LIMIT_S)
        old_clients = load_of(previous_release, processes.members, history.operations)
        async with asyncio.TaskGroup() as tasks, old_clients:
            tasks.create_task(
                run_load(processes.members, history, 2, stop, group=REGISTERS, clients=2)
            )
            tasks.create_task(write_notes(kv, stop, notes))
            await until(lambda: len(notes) > 120, LIMIT_S)  # a snapshot is due

            await upgrade.replace("m0", THIS_VERSION)
            await upgrade.lead("m0")
            await upgrade.add_and_remove("m3", previous_release)
            await upgrade.lead("m1")
            await upgrade.add_and_remove("m4", THIS_VERSION)
            for name in ("m1", "m2"):
                await upgrade.replace(name, THIS_VERSION)
            for name in FOUNDERS:
                await upgrade.replace(name, previous_release)
            stop.set()

        assert [item.value async for item in kv.items("note/")] == [Note(n) for n in notes]
        await read_all(upgrade.clients[REGISTERS], history)
    assert history.answered > 100, processes.logs()
    verdict = check_linearizable(history.operations, models.KeyValue())
    assert verdict, verdict.explanation
