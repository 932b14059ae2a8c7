"""`--each`, `--keep-going`, `--wait-for-workers` and `jobs logs --follow`, on a cluster."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.distributed.processes import Started
from tests.mesh.processes import holon, started

pytestmark = pytest.mark.system

FLOWS = Path(__file__).with_name("item_flows.py")


@pytest.fixture(scope="module")
def on() -> Iterator[str]:
    """The option for a coordinator with a worker."""
    coordinator = Started("coordinator", "--bind", "tcp://127.0.0.1:0")
    address = coordinator.said["address"]
    worker = Started("worker", str(FLOWS), "--join", address)
    yield f"--on={address}"
    assert (worker.end()[0], coordinator.end()[0]) == (0, 0)


@pytest.mark.full
async def test_each_item_is_a_task_and_a_failed_one_is_named(on: str) -> None:
    run = ("run", f"{FLOWS}:halve", on, "--each", "--json", "--wait-for-workers=1min")
    assert await holon(*run, "--input=[2, 4]") == (0, "[1.0, 2.0]\n", "")
    code, out, errors = await holon(*run, "--input=[2, -4]")
    assert (code, out) == (1, "")
    assert "task 1" in json.loads(errors)["error"]["message"]


async def test_the_result_of_a_submitted_job_lists_its_failed_items(on: str) -> None:
    items = '--input=[2, -4, "six", 8]'
    _, job, _ = await holon("submit", f"{FLOWS}:halve", on, "--each", "--keep-going", items)
    code, out, errors = await holon("jobs", "result", job.strip(), on)
    assert (code, json.loads(out)) == (1, [1, 4])
    negative, invalid, last = errors.splitlines()
    assert negative == "item 1 (-4): Negative: -4 is negative"
    assert invalid.startswith('item 2 ("six"): FlowInputError: ')
    assert last == "error: flow 'halve' failed on 2 of 4 items"


@pytest.mark.full
async def test_a_generator_that_fails_late_is_a_failed_item(on: str) -> None:
    code, out, errors = await holon(
        "run", f"{FLOWS}:count", on, "--each", "--keep-going", "--input=[2, 3]"
    )
    assert (code, json.loads(out)) == (1, [[0, 1]])
    assert "item 1 (3): ZeroDivisionError" in errors


@pytest.mark.full
async def test_the_error_for_a_generator_names_the_options_that_run_it(on: str) -> None:
    code, out, errors = await holon("run", f"{FLOWS}:count", on, "--input=2")
    assert (code, out) == (2, "")
    assert "--each --keep-going" in errors


@pytest.mark.full
async def test_a_followed_log_is_printed_while_the_job_runs(on: str, tmp_path: Path) -> None:
    _, job, _ = await holon("submit", f"{FLOWS}:chatty", on, f"--input=until={tmp_path}/end")
    following = await started("jobs", "logs", job.strip(), "-f", on)
    assert following.stdout is not None
    try:
        assert (await following.stdout.readline()).endswith(b": begun\n")
    finally:
        (tmp_path / "end").touch()
        rest, _ = await following.communicate()
    assert (following.returncode, b"Negative: ended" in rest) == (0, True)


@pytest.mark.full
async def test_the_user_is_warned_of_workers_with_other_code(on: str, tmp_path: Path) -> None:
    edited = tmp_path / FLOWS.name
    edited.write_text(FLOWS.read_text().replace("x / 2", "x / 3"))
    for command in ("run", "submit"):
        code, out, errors = await holon(command, f"{edited}:halve", on, "--input=6")
        assert (code, errors.count("warning: ")) == (0, 1), command
    code, out, errors = await holon("jobs", "result", out.strip(), on)
    assert (code, out, errors.count("different code")) == (0, "3.0\n", 1)
