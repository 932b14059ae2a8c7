"""What `holon jobs` does with a store. It needs none of the user's classes, except for `check`."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, fields
from typing import Any

import click

from holon_actors.cli.cluster_client import failure_of
from holon_actors.cli.deadline import time_limit
from holon_actors.cli.exits import ExitCode
from holon_actors.cli.output.durable_views import check_text, details_text, job_rows, schedule_row
from holon_actors.cli.output.reporting import note, visible
from holon_actors.cli.output.table import table_text
from holon_actors.cli.output.writing import data_only_stdout, render, terminal_width
from holon_actors.cli.servers.durable_file import DurableFile
from holon_actors.cli.store_client import responding
from holon_actors.distributed import JobError
from holon_actors.durable import ConfigError, DurableEngine, JobInfo, JobNotFound
from holon_actors.durable.admin import check_jobs, plain_result
from holon_actors.durable.client import CANCEL_WAIT_S
from holon_actors.jobs import FINISHED
from holon_actors.typed_values.to_json import dump_json

__all__ = ["RESUMABLE", "StoredJobs"]

RESUMABLE = ("paused", "failed")
_PAGE = 1_000
_AT_ONCE = 20  # jobs that are resumed


@dataclass
class StoredJobs:
    """Each method prints its output. `exit_code` is for an outcome that is no error."""

    engine: DurableEngine
    timeout_s: float
    as_json: bool
    exit_code: ExitCode = ExitCode.OK

    def _print(self, data: Any, text: str) -> None:
        click.echo(dump_json(data) if self.as_json else visible(text))

    async def list_jobs(self, limit: int, status: str | None, flow: str | None) -> None:
        """List the newest jobs."""
        jobs = await self._newest(limit, status, flow)
        if self.as_json:
            click.echo(dump_json(jobs))
        else:
            click.echo(table_text(list(job_rows(jobs)), of="jobs", width=terminal_width()))

    async def _newest(
        self, limit: int | None, status: str | None, flow: str | None
    ) -> list[JobInfo]:
        found: list[JobInfo] = []
        while most := _PAGE if limit is None else min(_PAGE, limit - len(found)):
            async with responding(self.engine, self.timeout_s):
                before = found[-1] if found else None
                page = await self.engine.jobs(most, status=status, flow=flow, before=before)
            if not page:
                break
            found += page
        return found

    async def show(self, job_id: str) -> None:
        """Show a job with its steps, and its result if it has one."""
        async with responding(self.engine, self.timeout_s):
            details = await self.engine.describe(job_id)
            is_done = details.info.status == "done"
            result = await plain_result(self.engine, job_id) if is_done else None
        if self.as_json:
            data = {each.name: getattr(details, each.name) for each in fields(details)}
            click.echo(dump_json(data | ({"result": result} if is_done else {})))
        else:
            click.echo(details_text(details, result, terminal_width()))

    async def warn_if_unclaimed(self, job_id: str) -> None:
        """Say on stderr why no engine runs a job, if that is so."""
        async with responding(self.engine, self.timeout_s):
            details = await self.engine.describe(job_id)
        is_paused = details.info.status == "paused" or details.paused_child
        if details.reason and not is_paused and not self.as_json:
            note(f"warning: {details.reason}")

    async def result(self, job_id: str, patience_s: float | None) -> None:
        """Wait for a job and print its result. Raises its error, or `JobPaused`."""
        async with responding(self.engine, self.timeout_s):
            flow = (await self.engine._jobs.find(job_id)).head.flow
        async with time_limit(f"job {job_id!r}", patience_s):
            try:
                result = await plain_result(self.engine, job_id)
            except Exception as error:
                raise failure_of(flow, error) from error
        form: Any = "json" if self.as_json else "auto"
        click.echo(render(result, form, compact=self.as_json, terminal_width=terminal_width()))

    async def cancel(self, job_id: str) -> None:
        """Cancel a job. Raises `JobError` if it finishes in another way."""
        async with responding(self.engine, self.timeout_s + CANCEL_WAIT_S):
            had_finished = (await self.engine._jobs.find(job_id)).head.status in FINISHED
            job = await self.engine.cancel(job_id)
        if job.status == "failed" and not had_finished:
            raise JobError(f"job {job_id!r} has failed while it was cancelled: {job.error}")
        _require_not_finished(job)
        text = f"cancelling {job_id}: it ends once a worker has run its cleanup"
        if job.status == "cancelled":
            text = f"cancelled {job_id}"
        elif job.error:
            text = f"cancelling {job_id}, but it needs `resume` or `terminate`: {job.error}"
        self._print({"cancelled": job_id, "status": job.status}, text)

    async def terminate(self, job_id: str) -> None:
        """Terminate a job. Raises `JobError` if it has finished in another way."""
        async with responding(self.engine, self.timeout_s):
            job = await self.engine.terminate(job_id)
        _require_not_finished(job)
        self._print({"terminated": job_id, "status": job.status}, f"terminated {job_id}")

    async def send(self, job_id: str, name: str, value: Any, key: str | None) -> None:
        """Send an event. Raises `JobError` if the job has finished."""
        async with responding(self.engine, self.timeout_s):
            if not await self.engine.send_event(job_id, name, value, key):
                raise JobError(f"job {job_id!r} has already finished: the event was not stored")
        self._print({"id": job_id, "sent": name}, f"sent {name} to {job_id}")

    async def resume(self, job_id: str, *, force: bool) -> None:
        """Resume a job. Raises `ConfigError` if it cannot be resumed, or requires `force`."""
        async with responding(self.engine, self.timeout_s):
            details = await self.engine.describe(job_id)
            await self.engine.resume(job_id, force)
        status = details.info.status
        if status in RESUMABLE or details.paused_child:
            self._print({"resumed": [job_id], "refused": []}, f"resumed {job_id}")
        else:
            self._print({"resumed": [], "refused": []}, f"{job_id} is already {status}")

    async def resume_flow(self, flow: str, status: str | None, *, force: bool) -> None:
        """Resume the paused and failed jobs of a flow, oldest first. One that is refused does not
        stop the others.
        """
        statuses = RESUMABLE if status is None else (status,)
        jobs = [job for each in statuses for job in await self._newest(None, each, flow)]
        ids = list(dict.fromkeys(job.id for job in sorted(jobs, key=lambda job: job.accepted_at)))
        resumed, refused = list[str](), list[dict[str, str]]()
        for at in range(0, len(ids), _AT_ONCE):
            batch = ids[at : at + _AT_ONCE]
            async with responding(self.engine, self.timeout_s):
                errors = await asyncio.gather(*(self._refusal(each, force) for each in batch))
            for job_id, error in zip(batch, errors, strict=True):
                if error is None:
                    resumed.append(job_id)
                else:
                    refused.append({"id": job_id, "message": error})
        for each in () if self.as_json else refused:
            note(f"not resumed: {each['message']}")
        text = f"resumed {len(resumed)} of {len(ids)} {' or '.join(statuses)} jobs of {flow}"
        self._print({"resumed": resumed, "refused": refused}, text)
        self.exit_code = ExitCode.FAILED if refused else ExitCode.OK

    async def _refusal(self, job_id: str, force: bool) -> str | None:
        try:
            await self.engine.resume(job_id, force)
        except (ConfigError, JobNotFound) as error:
            return str(error)
        return None

    async def check(self, file: DurableFile) -> None:
        """List the jobs that would not continue on the code of a file."""
        with data_only_stdout():
            report = await check_jobs(self.engine._store, file.flows, file.schedules)
        click.echo(dump_json(report) if self.as_json else check_text(report))
        self.exit_code = ExitCode.FAILED if report.problems else ExitCode.OK

    async def schedules(self) -> None:
        """List the schedules."""
        async with responding(self.engine, self.timeout_s):
            found = await self.engine.schedules()
        if self.as_json:
            click.echo(dump_json(found))
        else:
            rows = [schedule_row(each) for each in found]
            click.echo(table_text(rows, of="schedules", width=terminal_width()))


def _require_not_finished(job: JobInfo) -> None:
    if job.status in FINISHED and job.status != "cancelled":
        raise JobError(f"job {job.id!r} has already finished: {job.status}")
