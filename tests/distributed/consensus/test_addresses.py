"""Members and clients that are given relative paths of socket files, or misleading host names."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

import pytest

from holon_actors import ActorSystem, ConfigError
from holon_actors.distributed.consensus import RaftGroup
from holon_actors.distributed.consensus.machines import Add, Counter
from tests.support.forwarder import Forwarder
from tests.support.waiting import until


def url_of(folder: Path) -> str:
    return f"ipc://{folder.resolve()}"


async def test_members_and_clients_in_other_folders_find_each_other_by_relative_paths(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def member(name: str, members: dict[str, str]) -> RaftGroup:
        (tmp_path / name).mkdir()
        monkeypatch.chdir(tmp_path / name)
        return RaftGroup(name, members, Counter(), tmp_path / name / "data")

    a = member("a", {"a": "ipc://a.sock", "b": "ipc://../b/b.sock"})
    b = member("b", {"a": "ipc://../a/a.sock", "b": "ipc://./b.sock"})
    monkeypatch.chdir(tmp_path)
    client = RaftGroup.client({"b": "ipc://b/b.sock"})
    folder = url_of(tmp_path)
    monkeypatch.chdir("/")
    async with a, b, client:
        assert await client.propose(Add(2), timeout=60.0) == 2
        assert a.members == b.members
        assert a.members["a"] == f"{folder}/a/a.sock"


async def test_a_member_is_added_by_the_path_from_the_folder_of_who_adds_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    folder = url_of(tmp_path)
    async with (
        RaftGroup("a", {"a": "ipc://a.sock"}, Counter(), "a") as a,
        RaftGroup("b", {"b": "ipc://b.sock"}, Counter(), "b", join=True),
    ):
        await a.add("b", "ipc://b.sock", learner=True, timeout=60.0)
        assert a.members["b"] == f"{folder}/b.sock"
        assert await a.propose(Add(1), timeout=60.0) == 1


async def test_a_system_that_listens_at_a_relative_path_is_where_its_member_says(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "x").mkdir()
    monkeypatch.chdir(tmp_path / "x")
    url = "ipc://../x/a.sock"
    async with (
        ActorSystem("a", bind=url) as system,
        RaftGroup("a", {"a": url}, Counter(), "a", system=system) as a,
        RaftGroup.client({"a": url}) as client,
    ):
        assert await client.propose(Add(1), timeout=60.0) == 1
        assert system.endpoint is not None
        assert a.members["a"].endswith("/x/a.sock")
        assert ".." not in a.members["a"] + system.endpoint


def test_two_ways_to_one_socket_file_are_one_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    members = {"a": "ipc://s", "b": f"{url_of(tmp_path)}/s"}
    with pytest.raises(ConfigError, match="the same address"):
        RaftGroup("a", members, Counter(), "a")


@pytest.mark.system
async def test_members_whose_names_led_to_themselves_find_each_other_once_the_names_are_correct(
    tmp_path: Path,
) -> None:
    async with contextlib.AsyncExitStack() as stack:
        enter = stack.enter_async_context
        names = {name: await enter(Forwarder()) for name in "ab"}
        members = {
            name: f"{each.url.replace('127.0.0.1', 'localhost')}?peer=node"
            for name, each in names.items()
        }
        systems = {
            name: await enter(ActorSystem("node", bind="tcp://127.0.0.1:0", heartbeat=0.5))
            for name in names
        }
        for name, other in ("ab", "ba"):
            names[name].target = f"tcp://{systems[other].endpoint}"
        a, b = (RaftGroup(n, members, Counter(), tmp_path / n, system=systems[n]) for n in names)
        starting = asyncio.gather(enter(a), enter(b))
        await until(lambda: all(len(s._remote.address_checks._checks) for s in systems.values()))
        for name, each in names.items():
            each.target = f"tcp://{systems[name].endpoint}"
        await starting
        assert await a.propose(Add(2), timeout=60.0) == 2
