"""`holon jobs stream`: prints the output of a job as it arrives."""

from __future__ import annotations

from dataclasses import asdict

from holon_actors.cli.output.pipes import until_stdout_closes, write_stdout
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.writing import json_line
from holon_actors.durable.admin import plain_value
from holon_actors.durable.client import JobStore

__all__ = ["print_output"]


async def print_output(jobs: JobStore, job_id: str, after: int, *, as_json: bool) -> None:
    """Print a line of JSON for each value, until the job has finished or paused. With `as_json` the
    line has the whole `Output`. Raises `JobNotFound`, and `BrokenPipeError`.
    """
    repeated = set[tuple[str | None, int]]()
    async with until_stdout_closes():
        async for update in jobs.streams.follow(job_id, after, plain_value):
            lines = list[str]()
            for each in update.outputs:
                if not as_json and each.attempt > 1 and (each.step, each.attempt) not in repeated:
                    repeated.add((each.step, each.attempt))
                    await write_stdout("".join(lines))
                    lines.clear()
                    note(f"step {each.step} starts again, with attempt {each.attempt}")
                lines.append(json_line(asdict(each) if as_json else each.value) + "\n")
            await write_stdout("".join(lines))
            if update.status not in (None, "done") and not as_json:
                note(f"job {job_id} {'has' if update.status == 'failed' else 'is'} {update.status}")
