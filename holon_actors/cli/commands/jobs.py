"""`holon jobs`: manage the jobs of a coordinator or a store."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.attach.connection import Access
from holon_actors.cli.attach.options import access_options
from holon_actors.cli.cluster_client import cluster_at, failure_of
from holon_actors.cli.deadline import time_limit
from holon_actors.cli.each import split_outcomes
from holon_actors.cli.input.arguments import data_of
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.options.cluster import on_option
from holon_actors.cli.options.durable import (
    KEY_OPTIONS,
    NOT_WITH_STORE,
    reject,
    store_option,
    store_or_coordinator,
)
from holon_actors.cli.options.params import input_format_option, max_input_option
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
from holon_actors.distributed.client.api import LISTED_MAX, JobApi
from holon_actors.flows.keep_going import name_within
from holon_actors.jobs import STATUSES
from holon_actors.typed_values.to_json import dump_json

if TYPE_CHECKING:
    from holon_actors.cli.stored_jobs import StoredJobs

__all__ = ["command", "patience_of", "print_result"]

BAR_S = 0.2
# The words that follow each verb.
VERBS = {
    **dict.fromkeys(("show", "result", "logs", "trace", "cancel"), ("ID",)),
    "send": ("ID", "NAME"),
    "resume": ("ID",),
    "terminate": ("ID",),
    "check": ("FILE",),
    "schedules": (),
}
_WORDS = {"ID": "a job ID", "NAME": "the name of an event", "FILE": "a file"}
_OF_STORE = ("send", "resume", "terminate", "check", "schedules")
_OF_COORDINATOR = ("logs", "trace")
# The options that only some verbs have; "" is the list.
_OPTIONS = {
    ("limit",): ("",),
    ("status", "flow"): ("", "resume"),
    ("follow",): ("logs",),
    ("force",): ("resume",),
    ("source", "input_format", "max_input", "event_key"): ("send",),
}


@click.command(name="jobs")
@click.argument("words", nargs=-1, metavar="[VERB ARGUMENTS]")
@partial(on_option, required=False)
@store_option
@click.option(
    "--limit",
    type=click.IntRange(min=1),
    default=100,
    show_default=True,
    metavar="N",
    help="List only the N most recent jobs.",
)
@click.option("--status", type=click.Choice(STATUSES), help="Only the jobs with this status.")
@click.option("--flow", metavar="NAME", help="Only the jobs of this flow.")
@click.option(
    "--follow", "-f", is_flag=True, help="With `logs`, print new lines until the job ends."
)
@click.option(
    "--input",
    "source",
    metavar="VALUE",
    help="With `send`, the value of the event: JSON, text, a file, or - for stdin.",
)
@input_format_option
@max_input_option("event", "16MB")
@click.option(
    "--key",
    "event_key",
    metavar="KEY",
    help="With `send`, deliver only the first event with this name and key.",
)
@click.option(
    "--force",
    is_flag=True,
    help="With `resume`, accept a changed flow, steps that ran after the failure, and a second "
    "run of a step with idempotent=False.",
)
@access_options
def command(
    words: tuple[str, ...],
    where: str | None,
    store_address: str | None,
    access: Access,
    **options: Any,
) -> None:
    """List, show, wait for, cancel or resume jobs.

    Without arguments, lists the jobs of the coordinator (--on) or the store (--store).

    \b
    show ID        Show a job.
    result ID      Wait for a job and print its result; indefinitely without --timeout.
    cancel ID      Cancel a job.

    \b
    With a coordinator:
    logs ID        Print the latest log lines of the job's tasks.
    trace ID       Show a breakdown of the job's time.

    \b
    With a store:
    send ID NAME   Send an event to a job.
    resume ID      Continue a failed or paused job, or with --flow NAME all of a flow.
    terminate ID   End a job and its child jobs at once, without their cleanup.
    check FILE     List the unfinished jobs that would not continue on this code.
    schedules      List the schedules.
    """
    verb, *rest = words or ("",)
    _check_words(verb, rest, options)
    store = store_or_coordinator(store_address, where)
    if verb in (_OF_STORE if store is None else _OF_COORDINATOR):
        text = (
            "requires --store" if store is None else "is for a coordinator: use `holon jobs show`"
        )
        raise click.UsageError(f"`holon jobs {verb}` {text}")
    if store is not None:
        reject(KEY_OPTIONS, NOT_WITH_STORE)
        _with_store(store, verb, rest, access.timeout_s, options)
        return
    with readable_logs():
        text = run_interruptible(_ask(where or "", verb, rest, access, options))
    if text:
        click.echo(text)


def _check_words(verb: str, rest: list[str], options: dict[str, Any]) -> None:
    """Raise UsageError unless the arguments and options fit the verb."""
    if verb not in VERBS and (verb or rest):
        raise click.UsageError(f"expected one of {', '.join(VERBS)}, followed by its arguments")
    if verb == "resume":
        if len(rest) != (options["flow"] is None):
            raise click.UsageError("expected resume, followed by either a job ID or --flow NAME")
        if options["status"] is not None and (
            rest or options["status"] not in ("paused", "failed")
        ):
            raise click.UsageError("with `resume`, --status is paused or failed, and needs --flow")
    elif verb and len(rest) != len(VERBS[verb]):
        wanted = " and ".join(_WORDS[each] for each in VERBS[verb]) or "nothing"
        raise click.UsageError(f"expected {verb}, followed by {wanted}")
    for names, verbs in _OPTIONS.items():
        if verb not in verbs:
            forms = (" ".join(("holon jobs", each, *VERBS.get(each, ()))).strip() for each in verbs)
            reject(names, f"is an option of {' and '.join(f'`{form}`' for form in forms)}")


def patience_of(timeout_s: float) -> float | None:
    """Return how long to wait for a job: without limit, unless `--timeout` was given."""
    given = click.get_current_context().get_parameter_source("timeout")
    return None if given is click.core.ParameterSource.DEFAULT else timeout_s


def _with_store(
    address: str, verb: str, rest: list[str], timeout_s: float, options: dict[str, Any]
) -> None:
    from holon_actors.cli.store_client import client_at  # noqa: PLC0415  # only with a store
    from holon_actors.cli.stored_jobs import StoredJobs  # noqa: PLC0415  # as above

    act = _action(verb, rest, timeout_s, options)

    async def run() -> int:
        async with client_at(address, timeout_s) as engine:
            jobs = StoredJobs(engine, timeout_s, options["as_json"])
            await act(jobs)
            return jobs.exit_code

    with readable_logs():
        code = run_interruptible(run())
    if code:
        click.get_current_context().exit(code)


def _action(
    verb: str, rest: list[str], timeout_s: float, options: dict[str, Any]
) -> Callable[[StoredJobs], Awaitable[None]]:
    """Read the files that a verb needs, and return what it does with the store."""
    from holon_actors.cli.servers.durable_file import load_durable  # noqa: PLC0415  # as above

    first = rest[0] if rest else ""
    flow, status, force = options["flow"], options["status"], options["force"]
    if verb == "check":
        file = load_durable(first)
        return lambda jobs: jobs.check(file)
    if verb == "send":
        value = data_of(options["source"], options["max_input"], options["input_format"])
        return lambda jobs: jobs.send(first, rest[1], value, options["event_key"])
    if verb == "resume" and flow is not None:
        return lambda jobs: jobs.resume_flow(flow, status, force=force)
    actions: dict[str, Callable[[StoredJobs], Awaitable[None]]] = {
        "": lambda jobs: jobs.list_jobs(options["limit"], status, flow),
        "show": lambda jobs: jobs.show(first),
        "result": lambda jobs: jobs.result(first, patience_of(timeout_s)),
        "cancel": lambda jobs: jobs.cancel(first),
        "terminate": lambda jobs: jobs.terminate(first),
        "resume": lambda jobs: jobs.resume(first, force=force),
        "schedules": lambda jobs: jobs.schedules(),
    }
    return actions[verb]


async def _ask(
    where: str, verb: str, rest: list[str], access: Access, options: dict[str, Any]
) -> str:
    as_json, follow = options["as_json"], options["follow"]
    async with cluster_at(where, access) as cluster:
        if follow or verb == "result":
            async with time_limit(f"job {rest[0]!r}", patience_of(access.timeout_s)):
                await (_follow if follow else print_result)(cluster, rest[0], as_json)
            return ""
        async with time_limit("the request to the coordinator", access.timeout_s):
            if not verb:
                return await _list(cluster, options)
            if verb == "cancel":
                return await _cancel(cluster, rest[0], as_json)
            return _shown(verb, await cluster.describe(rest[0]), as_json)


async def _list(cluster: JobApi, options: dict[str, Any]) -> str:
    limit, status, flow = options["limit"], options["status"], options["flow"]
    found = await cluster.jobs(limit if flow is None else max(limit, LISTED_MAX), status=status)
    jobs = [job for job in found if flow in (None, job.flow)]
    if options["as_json"]:
        return dump_json(jobs[:limit])
    return table_text(list(job_rows(jobs[:limit])), of="jobs", width=terminal_width())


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


async def print_result(cluster: JobApi, job_id: str, as_json: bool) -> None:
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
