"""Jobs as coordinators have stored them, for later releases to read.

To add those of a release, run `python -m tests.distributed.coordinator.stored_jobs NAME` with it.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

from holon_actors.distributed.coordinator.job_table import (
    Change,
    JobAccepted,
    JobFinished,
    JobForgotten,
    TasksDone,
)
from holon_actors.distributed.coordinator.replicated_store import JobMachine
from holon_actors.distributed.coordinator.stored_jobs import StoredResults
from holon_actors.distributed.messages import AddInput, OpenJob
from holon_actors.distributed.packed import pack

__all__ = ["STORED", "changes"]

STORED = Path(__file__).with_name("stored")


def _accepted(id: str) -> JobAccepted:  # noqa: A002
    opened = OpenJob(
        id, "total", slice_of="data", durable=True, priority=3, context={"user": "ann"}
    )
    pieces = [AddInput(id, 0, 4, pack([1, 2, 3, 4])), AddInput(id, 4, 6, pack([5, 6]))]
    return JobAccepted(opened, pieces, 1_700_000_000.0)


def changes() -> list[Any]:
    """Return a log: jobs that run, are done, have failed and are forgotten."""
    made = [
        None,
        *(_accepted(each) for each in ("running", "done", "failed", "forgotten")),
        TasksDone("running", StoredResults(0, 3, [(0, 3)], pack(6))),
        TasksDone("done", StoredResults(0, 6, [(0, 6)], pack(21))),
        JobFinished("done", "done", None, 1_700_000_009.0),
        JobFinished("failed", "failed", ["ValueError", "no"], 1_700_000_010.0),
        JobForgotten("forgotten"),
    ]
    return [Change(7, change) for change in made]


def main(name: str) -> None:
    """Store the log and its snapshot."""
    machine = JobMachine()
    for change in changes():
        machine.apply(change)
    (STORED / f"{name}.log").write_bytes(pack(changes()).content)
    (STORED / f"{name}.snapshot").write_bytes(pack(list(machine.snapshot_parts())).content)


if __name__ == "__main__":
    main(sys.argv[1])
