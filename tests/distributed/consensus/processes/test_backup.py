"""What docs/how-to/recover-raft.md says of backups, step by step."""

from __future__ import annotations

import asyncio
import shutil
import sys
from pathlib import Path

import pytest

from holon_actors import ActorNotFound, ActorStopped, ActorSystem, NodeUnreachable
from holon_actors.distributed.consensus import RaftGroup
from holon_actors.distributed.consensus.client.request_sender import member_address
from holon_actors.distributed.consensus.wire.requests import Describe
from holon_actors.testing import eventually
from tests.distributed.consensus.processes.cluster import ENVIRONMENT, Processes

FORCE = "holon raft force-new-group raft-data/a a"
ADD = "holon raft add tcp://127.0.0.1:7501 b tcp://127.0.0.1:7502"
COMMANDS = [FORCE, ADD]


async def printed_by(line: str, own: dict[str, str]) -> str:
    """Run a command of the manual, with this test's `own` names and addresses."""
    words = [own.get(word, word) for word in line.split()[1:]]
    command = [sys.executable, "-m", "holon_actors.cli", *words]
    process = await asyncio.create_subprocess_exec(
        *command, env=ENVIRONMENT, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    out, err = await process.communicate()
    assert process.returncode == 0, (words, err.decode())
    return out.decode()


@pytest.mark.full
@pytest.mark.timeout(300)
async def test_a_group_that_has_lost_all_members_comes_back_from_a_copy_of_one_folder(
    tmp_path: Path,
) -> None:
    processes = Processes.on_loopback(tmp_path, 3)
    addresses = processes.members
    try:
        for name in ("m0", "m1"):  # with the third one, m1 might not have it yet
            await processes.start(name)
        await put(processes, "before")
        await processes.kill("m1")
        shutil.copytree(tmp_path / "m1", tmp_path / "backup")
        await processes.start("m1")
        await processes.start("m2")
        await put(processes, "lost")

        await processes.kill(*processes.members)
        lose_folders(tmp_path)

        shutil.copytree(tmp_path / "backup", tmp_path / "m1")
        said = await printed_by(FORCE, {"raft-data/a": str(tmp_path / "m1"), "a": "m1"})
        assert said.startswith("m1 is the only member of raft")
        await processes.start("m1")
        await put(processes, "again")
        for name in ("m0", "m2"):
            await processes.start(name, join=True)
            await until_it_responds(name, addresses[name])  # or it would not catch up in time
            own = {
                "tcp://127.0.0.1:7501": addresses["m1"],
                "b": name,
                "tcp://127.0.0.1:7502": addresses[name],
            }
            await printed_by(f"{ADD} --timeout 60s", own)
        await put(processes, "after")

        # Now any of them can be spared, also the first one.
        await processes.kill("m1")
        async with RaftGroup.client(processes.members) as client:
            assert [await client.read(key, timeout=60.0) for key in ("before", "after")] == [1, 1]
            assert await client.read("lost", timeout=60.0) is None
    except Exception as error:
        error.add_note(processes.logs())
        raise
    finally:
        await processes.close()


async def until_it_responds(name: str, url: str) -> None:
    async with ActorSystem("admin") as system:
        ref = system.ref(member_address("raft", name, url))

        async def responds() -> bool:
            try:
                await ref.ask(Describe(), timeout=60.0)
            except ActorNotFound, ActorStopped, NodeUnreachable:
                return False
            return True

        await eventually(responds, within=60.0)


def lose_folders(parent: Path) -> None:
    """All that there are: the third member may not have come to make one."""
    for folder in parent.glob("m?"):
        shutil.rmtree(folder)


async def put(processes: Processes, key: str) -> None:
    async with RaftGroup.client(processes.members) as client:
        await client.propose(["put", key, 1], timeout=60.0)
