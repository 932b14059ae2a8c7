"""The metrics of the members of a Raft group."""

from __future__ import annotations

from pathlib import Path

from holon_actors.actors.metrics import read_system
from holon_actors.distributed.consensus import RaftGroup, metrics
from holon_actors.distributed.consensus.machines import Add, Counter


async def test_a_member_tells_its_role_its_log_and_its_disk(tmp_path: Path) -> None:
    members = {"a": "inproc://raft-metrics"}
    async with RaftGroup("a", members, Counter(), tmp_path, group="orders") as group:
        await group.propose(Add(1), timeout=30.0)
        readings = read_system(group.system)
        assert readings.value(metrics.LEADS, "orders") == 1
        assert readings.value(metrics.MEMBERS, "orders") == 1
        applied = readings.value(metrics.APPLIED, "orders")
        assert applied == readings.value(metrics.COMMITTED, "orders")
        log_bytes = readings.value(metrics.LOG_BYTES)
        assert isinstance(log_bytes, int)
        assert log_bytes > 0
