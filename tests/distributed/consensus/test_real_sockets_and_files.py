"""A group as a user first writes it, on real sockets and real files."""

from __future__ import annotations

from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from holon_actors.distributed.consensus import RaftGroup, StateMachine
from tests.support.ports import free_ports

pytestmark = pytest.mark.system


class Tally(StateMachine):
    def __init__(self):
        self.total = 0

    def apply(self, command):
        self.total += command["add"]
        return self.total

    def query(self, request):
        return self.total

    def snapshot(self):
        return {"total": self.total}  # codec values

    def restore(self, state):
        self.total = state["total"]


async def test_three_members_and_a_client_share_one_state(tmp_path: Path) -> None:
    members = {
        name: f"tcp://127.0.0.1:{port}" for name, port in zip("abc", free_ports(3), strict=True)
    }
    async with AsyncExitStack() as stack:
        for name in "bc":
            path = tmp_path / name
            other = RaftGroup(node_id=name, members=members, machine=Tally(), data_dir=path)
            await stack.enter_async_context(other)
        path = tmp_path / "a"
        async with RaftGroup(node_id="a", members=members, machine=Tally(), data_dir=path) as group:
            assert await group.propose({"add": 1}, timeout=30.0) == 1
            assert await group.read(None, timeout=30.0) == 1
            assert group.leader in members
            assert group.status().node == "a"
            async with RaftGroup.client(members) as client:
                assert await client.propose({"add": 2}, timeout=30.0) == 3
                assert await client.read(None, timeout=30.0) == 3


async def test_a_member_alone_comes_back_with_its_state(tmp_path: Path) -> None:
    members = {"a": f"tcp://127.0.0.1:{free_ports(1)[0]}"}
    for total in (1, 2):
        async with RaftGroup("a", members, Tally(), tmp_path) as group:
            assert await group.propose({"add": 1}, timeout=30.0) == total
            await group.snapshot()
