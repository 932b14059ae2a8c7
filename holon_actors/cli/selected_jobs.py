"""What `holon jobs` does with the jobs that match a filter."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import Any

from holon_actors.cli.deadline import time_limit
from holon_actors.cli.exits import ExitCode
from holon_actors.cli.output.reporting import note
from holon_actors.cli.stored_jobs import StoredJobs
from holon_actors.durable.admin import resume_selected
from holon_actors.durable.client import JobFilter

__all__ = ["Selection"]


@dataclass(frozen=True)
class Selection:
    """Each method prints its output. An operation may take long, so only `patience_s` limits it."""

    selected: JobFilter
    dry_run: bool
    patience_s: float | None

    async def count(self, jobs: StoredJobs) -> None:
        """Print the number of jobs."""
        async with time_limit("counting the jobs", self.patience_s):
            count = await jobs.store.listed.count(self.selected)
        jobs.print({"count": count}, str(count))

    async def cancel(self, jobs: StoredJobs) -> None:
        """Cancel the unfinished jobs."""
        async with time_limit("cancelling the jobs", self.patience_s):
            count = await jobs.store.selections.cancel_all(self.selected, dry_run=self.dry_run)
        self._print(jobs, "would cancel" if self.dry_run else "cancelled", count, {})

    async def resume(self, jobs: StoredJobs, *, force: bool) -> None:
        """Resume the failed and paused jobs. One that is refused does not stop the others."""
        async with time_limit("resuming the jobs", self.patience_s):
            found = await resume_selected(
                jobs.store, self.selected, force=force, dry_run=self.dry_run
            )
        for each in () if jobs.as_json else found.refused:
            note(f"not resumed: {each['message']}")
        verb = "would resume" if self.dry_run else "resumed"
        self._print(jobs, verb, len(found.resumed), asdict(found))
        jobs.exit_code = ExitCode.FAILED if found.refused else ExitCode.OK

    async def delete(self, jobs: StoredJobs) -> None:
        """Delete the finished jobs, and report how many others match."""
        store = jobs.store
        async with time_limit("deleting the jobs", self.patience_s):
            count = await store.selections.delete_all(self.selected, dry_run=self.dry_run)
            matching = await store.listed.count(self.selected)
        skipped = max(matching - count, 0) if self.dry_run else matching
        verb = "would delete" if self.dry_run else "deleted"
        self._print(jobs, verb, count, {"skipped": skipped})
        if skipped and not jobs.as_json:
            note(f"skipped {_jobs(skipped)}: unfinished, or with an unfinished parent")

    def _print(self, jobs: StoredJobs, verb: str, count: int, more: dict[str, Any]) -> None:
        jobs.print({"count": count, "dry_run": self.dry_run} | more, f"{verb} {_jobs(count)}")


def _jobs(count: int) -> str:
    return f"{count} job{'' if count == 1 else 's'}"
