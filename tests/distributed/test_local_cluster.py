"""`holon cluster up` looks after its workers."""

from __future__ import annotations

import asyncio
import json
import math
from pathlib import Path

import pytest

from holon_actors.blocking import CoordinatorClient
from holon_actors.cli.servers.thread_limits import thread_limits
from holon_actors.distributed import PoisonTask
from holon_actors.util.cgroups import available_cores
from tests.mesh.processes import holon

FLOWS = """
import os
from holon_actors import flow

@flow
def lengths(rows: list[int]) -> list[int]:
    if -1 in rows:
        os._exit(1)
    return [len(rows)]

@flow
def threads() -> str:
    return os.environ["OMP_NUM_THREADS"]
"""


def test_the_tasks_share_the_cores() -> None:
    assert set(thread_limits({}, cores=8, slots=3).values()) == {"2"}
    assert set(thread_limits({}, cores=2, slots=4).values()) == {"1"}


def test_a_limit_of_the_user_is_not_overridden() -> None:
    assert thread_limits({"OMP_NUM_THREADS": "4"}, cores=8, slots=8) == {}
    assert "MKL_NUM_THREADS" not in thread_limits({"MKL_NUM_THREADS": "4"}, cores=8, slots=8)


def kill_workers_and_go_on(address: str) -> None:
    with CoordinatorClient([address], wait_for_workers=120) as client:
        with pytest.raises(PoisonTask, match="tasks 2 to 3"):
            client.execute("lengths", [0, 0, -1, 0], partition="rows", slice_size=2)
        assert client.execute("threads") == str(math.ceil(available_cores()))


@pytest.mark.full
@pytest.mark.system
@pytest.mark.timeout(300)
async def test_a_cluster_outlives_a_task_that_kills_its_workers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.delenv("OMP_NUM_THREADS", raising=False)
    file = tmp_path / "deadly.py"
    file.write_text(FLOWS)
    code, out, errors = await holon("cluster", "up", str(file), "--workers=1")
    assert code == 0, errors
    address = out.strip()
    try:
        await asyncio.to_thread(kill_workers_and_go_on, address)
        options = ("--input=[1,2,3]", "--partition=rows", "--slice-size=2", "--on", address)
        for command in (["run"], ["submit", "--wait"]):
            code, out, errors = await holon(*command, f"{file}:lengths", *options)
            assert code == 0, errors
            assert json.loads(out) == [2, 1]
        _, out, _ = await holon("cluster", "status", "--json")
        assert [row["state"] for row in json.loads(out)["processes"]] == ["running", "running"]
    finally:
        code, _, _ = await holon("cluster", "down")
    assert code == 0


@pytest.mark.full
@pytest.mark.system
async def test_a_start_that_takes_too_long_names_the_option_for_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    file = tmp_path / "slow.py"
    file.write_text(FLOWS)
    code, _, errors = await holon("cluster", "up", str(file), "--workers=1", "--timeout=1ms")
    assert code != 0
    assert "raise --timeout" in errors
