"""Nodes of the last release and of this version work together, whichever of them begins."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from typing import Any

import pytest

import holon_actors
from holon_actors import ActorSystem, NodeUnreachable
from tests.actors.remote import visitor
from tests.support.last_release import THIS_VERSION, Release
from tests.support.waiting import until

pytestmark = pytest.mark.system

DIALLER = "tests.actors.remote.dialler"


class Other:
    """A node in a child interpreter, which takes orders."""

    def __init__(self, process: asyncio.subprocess.Process, endpoint: str) -> None:
        self.process = process
        self.url = f"tcp://{endpoint}"

    async def order(self, verb: str, endpoint: str | None) -> Any:
        """Let the node visit or join another one, and return what it reports."""
        return await self.ask(f"{verb} tcp://{endpoint}")

    async def ask(self, line: str) -> Any:
        """Send the node a line, and return its reply."""
        assert self.process.stdin is not None
        self.process.stdin.write(f"{line}\n".encode())
        return json.loads(await _line(self.process))


async def _line(process: asyncio.subprocess.Process) -> str:
    assert process.stdout is not None
    return (await process.stdout.readline()).decode().strip()


@contextlib.asynccontextmanager
async def _running(release: Release) -> AsyncIterator[Other]:
    process = await asyncio.create_subprocess_exec(
        *release.command("tests.actors.remote.visitor", "other"),
        env=release.environment,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        yield Other(process, await _line(process))
        assert process.stdin is not None
        process.stdin.close()
        assert await process.wait() == 0
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate(b"")


@pytest.fixture(params=["previous_release", "this_version"])
def release(request: pytest.FixtureRequest) -> Release:
    this = request.param == "this_version"
    found: Release = THIS_VERSION if this else request.getfixturevalue(request.param)
    return found


@pytest.fixture
async def other(release: Release) -> AsyncIterator[Other]:
    async with _running(release) as node:
        yield node


def _system(name: str) -> ActorSystem:
    return ActorSystem(
        name, bind="tcp://127.0.0.1:0", heartbeat=visitor.HEARTBEAT, attach=False, slow_handler=60
    )


@pytest.fixture
async def here() -> AsyncIterator[ActorSystem]:
    async with _system("here") as system:
        visitor.open_up(system)
        yield system


@pytest.mark.matrix
async def test_this_version_can_use_everything_at_the_other_node(
    here: ActorSystem, other: Other
) -> None:
    assert await visitor.visit(here, other.url) == visitor.EXPECTED


async def test_the_other_node_can_use_everything_here(here: ActorSystem, other: Other) -> None:
    assert await other.order("visit", here.endpoint) == visitor.EXPECTED


async def test_the_other_node_can_join_a_cluster_here(here: ActorSystem, other: Other) -> None:
    assert await other.order("join", here.endpoint) == ["here", "other"]
    assert await visitor.members(here, 2) == ["here", "other"]


async def test_this_version_can_join_a_cluster_of_the_other_node(
    here: ActorSystem, other: Other
) -> None:
    await here.cluster.join(other.url, 60)
    assert await visitor.members(here, 2) == ["here", "other"]


@pytest.mark.full
async def test_nodes_that_meet_through_the_other_node_learn_all_versions_without_a_warning(
    here: ActorSystem, other: Other, release: Release, caplog: pytest.LogCaptureFixture
) -> None:
    ours = holon_actors.__version__
    expected = {"here": ours, "late": ours, "other": release.version}

    def versions(system: ActorSystem) -> dict[str, str | None]:
        return {member.name: member.version for member in system.cluster.members}

    async with _system("late") as late:
        problems = visitor.problems_of(here), visitor.problems_of(late)
        await here.cluster.join(other.url, 60)
        await late.cluster.join(other.url, 60)
        await until(lambda: versions(here) == versions(late) == expected, 50)
        assert await other.ask("members 3") == ["here", "late", "other"]
        assert await other.ask("problems") == []
        assert problems == ([], [])
        assert not caplog.records


async def test_an_older_release_gets_one_refusal_whichever_side_dials(
    here: ActorSystem, refused_release: Release
) -> None:
    refusal = "runs Holon 0.16.0 or older: upgrade it to 0.17.0 first"
    async with _running(refused_release) as old:
        with pytest.raises(NodeUnreachable, match=refusal):
            await here.connect(old.url, 60)
    printed = await asyncio.to_thread(refused_release.run, DIALLER, f"tcp://{here.endpoint}")
    assert refusal in printed
