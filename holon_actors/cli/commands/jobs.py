"""`holon jobs`: manage the jobs of a coordinator."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import replace

import click

from holon_actors.cli.attach.connection import Access
from holon_actors.cli.attach.options import access_options
from holon_actors.cli.cluster_client import cluster_at, failure_of
from holon_actors.cli.deadline import time_limit
from holon_actors.cli.each import split_outcomes
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.options.cluster import on_option
from holon_actors.cli.output.job_views import (
    details_text,
    job_rows,
    log_lines,
    log_text,
    trace_text,
)
from holon_actors.cli.output.logs import readable_logs
from holon_actors.cli.output.progress import ProgressBar, progress_bar
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.table import table_text
from holon_actors.cli.output.writing import render, terminal_width
from holon_actors.distributed import Job, JobDetails, JobError, JobNotFound, LogLine
from holon_actors.distributed.client.api import JobApi
from holon_actors.flows.keep_going import name_within
from holon_actors.typed_values.to_json import dump_json

__all__ = ["command"]

BAR_S = 0.2
VERBS = ("show", "result", "logs", "trace", "cancel")


@click.command(name="jobs")
@click.argument("words", nargs=-1, metavar=f"[{'|'.join(VERBS)} ID]")
@on_option
@click.option(
    "--limit",
    type=click.IntRange(min=1),
    default=100,
    show_default=True,
    metavar="N",
    help="List only the N most recent jobs.",
)
@click.option(
    "--follow", "-f", is_flag=True, help="With `logs`, print new lines until the job ends."
)
@access_options
def command(
    words: tuple[str, ...], where: str, limit: int, follow: bool, access: Access, as_json: bool
) -> None:
    """List, show, wait for or cancel jobs.

    Without arguments, lists the jobs of the coordinator. `result` waits for a job and prints its
    result; it waits indefinitely unless you pass --timeout. `logs` prints the latest log lines of
    the job's tasks, or with --follow all lines as they come, and `trace` shows a breakdown of its
    time.
    """
    if words and (words[0] not in VERBS or len(words) != 2):
        raise click.UsageError(f"expected {' or '.join(VERBS)}, followed by a job ID")
    if follow and words[:1] != ("logs",):
        raise click.UsageError("--follow is an option of `holon jobs logs ID`")

    given = click.get_current_context().get_parameter_source("timeout")
    patience_s = None if given is click.core.ParameterSource.DEFAULT else access.timeout_s

    async def ask() -> str:
        async with cluster_at(where, access) as cluster:
            if follow or words[:1] == ("result",):
                async with time_limit(f"job {words[1]!r}", patience_s):
                    await (_follow if follow else _result)(cluster, words[1], as_json)
                return ""
            async with time_limit("the request to the coordinator", access.timeout_s):
                if not words:
                    return await _list(cluster, limit, as_json)
                if words[0] == "cancel":
                    return await _cancel(cluster, words[1], as_json)
                return _shown(words[0], await cluster.describe(words[1]), as_json)

    with readable_logs():
        text = run_interruptible(ask())
    if text:
        click.echo(text)


async def _list(cluster: JobApi, limit: int, as_json: bool) -> str:
    jobs = await cluster.jobs(limit)
    if as_json:
        return dump_json(jobs)
    return table_text(list(job_rows(jobs)), of="jobs", width=terminal_width())


def _shown(verb: str, details: JobDetails, as_json: bool) -> str:
    match verb:
        case "logs":
            return dump_json(_log_of(details)) if as_json else "\n".join(log_lines(details))
        case "trace":
            return dump_json(details.trace) if as_json else trace_text(details.trace)
        case _:
            return dump_json(details) if as_json else details_text(details)


def _log_of(details: JobDetails) -> list[LogLine]:
    """Return the log of a job. The traceback of a failed task is its last entry."""
    if not details.traceback:
        return details.log
    at = details.info.finished_at or 0.0
    return [*details.log, LogLine(at, "ERROR", "holon_actors", details.traceback)]


async def _follow(cluster: JobApi, job_id: str, as_json: bool) -> None:
    """Print the log until the job ends, and then the traceback if a task has failed."""
    async for line in cluster.logs(job_id, follow=True):
        click.echo(dump_json(line) if as_json else log_text(line))
    with suppress(JobNotFound):  # only submitted jobs are kept
        rest = replace(await cluster.describe(job_id), log=[])
        for text in map(dump_json, _log_of(rest)) if as_json else log_lines(rest):
            click.echo(text)


async def _result(cluster: JobApi, job_id: str, as_json: bool) -> None:
    """Print the result. Raises the job's error, or `ItemsFailed` after the other results."""
    details, warned = await cluster.describe(job_id), set[str]()
    info = details.info
    _warn(details, warned)
    job = cluster.job(job_id)
    with progress_bar(info.flow) as bar:
        watching = asyncio.create_task(_watch(job, bar))
        try:
            result = await job
        except Exception as error:
            raise failure_of(info.flow, error) from error
        finally:
            watching.cancel()
    if info.status == "running":
        with suppress(JobError):  # the result is there, whatever has happened to the job since
            _warn(await cluster.describe(job_id), warned)
    name = name_within(info.flow)
    result, failed = (result, None) if name is None else split_outcomes(name, result)
    width = None if as_json else terminal_width()
    click.echo(render(result, "json" if as_json else "auto", compact=as_json, terminal_width=width))
    if failed is not None:
        raise failed


def _warn(details: JobDetails, warned: set[str]) -> None:
    """Show the coordinator's warnings about a job, such as that of outdated code, once each."""
    for line in details.log:
        if (line.level, line.logger, line.worker) == ("WARNING", "holon_actors", ""):
            if line.text not in warned:
                note(f"warning: {line.text}")
            warned.add(line.text)


async def _watch(job: Job, bar: ProgressBar) -> None:
    while True:
        bar.update(job.progress.done, job.progress.total)
        await asyncio.sleep(BAR_S)


async def _cancel(cluster: JobApi, job_id: str, as_json: bool) -> str:
    found = await cluster.cancel(job_id)
    if found.status != "cancelled":
        raise JobError(f"job {job_id!r} has already finished: {found.status}")
    return dump_json({"cancelled": job_id}) if as_json else f"cancelled {job_id}"
