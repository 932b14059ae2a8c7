"""`holon jobs`: manage the jobs of a coordinator or a store.

This module checks the command line, and holds the verbs for a coordinator. `stored_jobs.py` holds
those for a store. `_VERBS` says which arguments and options each verb takes.

A *verb* is the first word after the command, such as `show`. A *coordinator* distributes the tasks
of its jobs to the workers of a cluster. A *store* is the database of durable jobs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.attach.options import access_options, is_chosen
from holon_actors.cli.attach.targets import Access
from holon_actors.cli.cluster_client import cluster_at, failure_of
from holon_actors.cli.deadline import time_limit
from holon_actors.cli.errors import Interrupted
from holon_actors.cli.exits import exit_code_of
from holon_actors.cli.input.arguments import data_of
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.options import durable
from holon_actors.cli.options.cluster import on_option
from holon_actors.cli.options.job_filters import (
    FILTER_FLAGS,
    FILTERS,
    filter_in,
    filter_options,
    only_value,
)
from holon_actors.cli.options.params import input_format_option, max_input_option
from holon_actors.cli.options.verbs import Verb, VerbCommand, parse_verb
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
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.cli.output.writing import terminal_width, value_text
from holon_actors.distributed import JobDetails, JobError, JobNotFound, LogLine
from holon_actors.flows.combinators.keep_going import name_within

if TYPE_CHECKING:
    from holon_actors.cli.stored_jobs import StoredJobs
    from holon_actors.distributed import Job
    from holon_actors.distributed.client.api import JobApi

    _Action = Callable[[StoredJobs], Awaitable[None]]


BAR_S = 0.2  # between two updates of the progress bar


@dataclass(frozen=True)
class _JobVerb(Verb):
    of: tuple[str, ...] = ("store",)  # the verb works with a "store", a "coordinator" or both

    def unused_options(self) -> tuple[str, ...]:
        if "coordinator" not in self.of:
            return ("where", *durable.KEY_OPTIONS)
        return () if "store" in self.of else ("store_address",)


_BOTH = ("store", "coordinator")
_SELECTION = (*FILTERS, "dry_run")  # these options select jobs in place of an ID
_FLOW_HINT = "FLOW is the name of a flow"
_VERBS = {
    "": _JobVerb("", ("limit", *FILTERS), of=_BOTH),
    "show": _JobVerb("ID", of=_BOTH, example="order-17 --store jobs.db"),
    "result": _JobVerb("ID", of=_BOTH, example="order-17 --store jobs.db"),
    "logs": _JobVerb(
        "ID", ("follow",), of=("coordinator",), example="order-17 --on tcp://127.0.0.1:7400"
    ),
    "trace": _JobVerb("ID", of=("coordinator",), example="order-17 --on tcp://127.0.0.1:7400"),
    "cancel": _JobVerb("[ID...]", _SELECTION, of=_BOTH, example="--tag march --store jobs.db"),
    "stream": _JobVerb("ID", ("after",), example="order-17 --store jobs.db"),
    "send": _JobVerb(
        "ID NAME",
        ("job_key", "source", "input_format", "max_input"),
        example="order-17 approved --input true --store jobs.db",
    ),
    "resume": _JobVerb(
        "[ID...]",
        (*_SELECTION, "force"),
        example="--cause 5f0c2a9e41d7b3866c1e09ab --store jobs.db",
    ),
    "fork": _JobVerb(
        "ID", ("force", "before", "new_id"), example="order-17 --before ship --store jobs.db"
    ),
    "terminate": _JobVerb("ID", example="order-17 --store jobs.db"),
    "delete": _JobVerb("[ID...]", _SELECTION, example="--until 30d --store jobs.db"),
    "count": _JobVerb("", FILTERS, example="--status failed --store jobs.db"),
    "errors": _JobVerb("", ("limit", *FILTERS), example="--flow charge --store jobs.db"),
    "retry-now": _JobVerb("", _SELECTION, example="--flow charge --store jobs.db"),
    "suspend": _JobVerb("FLOW", hint=_FLOW_HINT, example="charge --store jobs.db"),
    "unsuspend": _JobVerb("FLOW", hint=_FLOW_HINT, example="charge --store jobs.db"),
    "suspended": _JobVerb(example="--store jobs.db"),
    "check": _JobVerb("FILE", example="orders.py --store jobs.db"),
    "export": _JobVerb(
        "ID PATH", hint="PATH is the file to write", example="order-17 order.json --store jobs.db"
    ),
    "schedules": _JobVerb(example="--store jobs.db"),
}

_EPILOG = """
No verb creates a store: a missing one is exit code 2. On a narrow terminal, the list of a store
leaves out some columns. With a coordinator, only the list has filters: --status and --flow.

Only `check` needs your code. It replays each job as if FILE were the only code, runs only pure
steps, and writes nothing. It exits with 1 if it lists a job. In Python, that is
`await check_jobs(store, flows)` from `holon_actors.durable.inspection`.

`show` masks an input that was submitted by name to a flow that takes secrets or hidden fields, or
that no engine has yet.

`send` exits with 1 if the job has finished.

After `suspend`, started jobs continue, and submits are accepted.

`resume` exits with 2 if it is impossible or needs --force. With filters, it lists the jobs that
need --force, resumes the others, and then exits with 1.

`delete` exits with 2 if the job is unfinished. With filters, it skips unfinished jobs and their
children, and prints how many.

With filters, `cancel` skips finished jobs, and does not wait for cleanup.

`errors` groups by the flow, the failed step, the line that raised, the error and the innermost
errors within it. It masks ids, numbers and the paths of URLs, but no HTTP status. Pass a group's
cause to --cause.

On a terminal, `result` and `holon submit --wait` show the progress on stderr. A number from 0 to 1
is a bar, and so is `{"done": 3, "total": 12, "message": "a.txt"}`, where the message is optional.
Any other value is shown as text.

`holon jobs stream ID` prints each value of `flows.emit` as a line of JSON, from the first one,
until the job has finished or paused. With --json, a line also has the value's `id` for --after, its
`step` and its `attempt`. Otherwise a note on stderr shows when a step starts again, and if the job
is not done at the end. The exit code is 0 whatever becomes of the job.
Ctrl-C and a closed pipe stop the command without a message.

JSON of `jobs`: a list of jobs with `id`, `flow`, `status`, `done`, `total`, `priority`, `durable`,
`accepted_at`, `finished_at`, `retries`, `error`, `key`, `tags`, `last_error`, `retry_at`. With a
store also `progress`, and whether the flow is `suspended`.

JSON of `jobs show`: `info`, as in the list; `trace` and `log`, as below; `traceback`, which is
empty unless a task failed; `logged`, the number of all log lines so far.

JSON of `jobs result`: the result itself.

JSON of `jobs logs`: a list of lines with `at`, `level`, `logger`, `text`, `worker`. The traceback
of a failed task is the last one. With --follow, one object per line.

JSON of `jobs trace`: `queued_s`, `running_s`, `transfer_s`, `retries`, and `workers` with `worker`,
`tasks`, `running_s`.

JSON of `jobs cancel`: `cancelled`. With a store also `status`, which is not yet "cancelled" while
the job cleans up. With filters or --dry-run, only `count` and `dry_run`.

JSON of `jobs show --store`: `info`, `traceback`, `reason`, `step`, `version`, `engine`, `parent`,
`caller`, `invalid_events`, `input`, `progress`, `suspended`, `result` if it is done, and `steps`
with `name`, `kind`, `status`, `attempts`, `started_at`, `finished_at`, `error`, `due_at`, `child`.

JSON of `jobs send`: `id`, and the event's name as `sent`.

JSON of `jobs resume`: the IDs as `resumed`, and `refused` with `id`, `message`. With filters or
--dry-run, it adds `count` and `dry_run`.

JSON of `jobs fork`: the new `id`, and `forked_from`, which `jobs show` has too.

JSON of `jobs delete`: `count`, `dry_run`, and the number of matching jobs that it has `skipped`.

JSON of `jobs count`: `count`.

JSON of `jobs errors`: a list of groups with `flow`, `error`, `count`, `first_at`, `last_at`,
`cause`, `step`, `reason`, `lines`, and a job's ID as `example`. Without --limit, it has all groups.

JSON of `jobs retry-now`: `count`, `dry_run`.

JSON of `jobs stream`: one object per line, with `id`, `value`, `step`, `attempt`.

JSON of `jobs suspend`, `jobs unsuspend`: the flow as `suspended` or `unsuspended`, and `changed`.

JSON of `jobs suspended`: a list of names.

JSON of `jobs check`: `checked`, and `problems` with `id`, `flow`, `version`, `status`, `reason`,
`step`, `detail`.

JSON of `jobs export`: the ID as `exported`, `status`, `path`.

JSON of `jobs schedules`: a list of schedules with `name`, `flow`, `expression`, `tz`, `last_at`,
`last_job`, `next_at`, `missed`, `active`, `stored`, `key`, `tags`. `schedules list` prints the
same.
"""


@click.command(name="jobs", cls=VerbCommand, verbs=_VERBS, epilog=_EPILOG)
@click.argument("words", nargs=-1, metavar="[VERB ARGUMENTS]")
@partial(on_option, required=False)
@durable.store_option
@click.option(
    "--limit",
    type=click.IntRange(min=1),
    default=100,
    show_default=True,
    metavar="N",
    help="List only the N most recent jobs, or with `errors` the N largest groups.",
)
@filter_options
@click.option(
    "--dry-run",
    is_flag=True,
    help="With `cancel`, `resume`, `retry-now` or `delete`, only print what would change.",
)
@click.option(
    "--after",
    type=click.IntRange(min=0),
    default=0,
    metavar="N",
    help="With `stream`, start behind the value with this ID.",
)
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
    "--force",
    is_flag=True,
    help="With `resume`, accept a changed flow, steps that ran after the failure, and a second "
    "run of a step with idempotent=False. With `fork`, accept the last of these.",
)
@click.option("--before", metavar="STEP", help="With `fork`, a step's name, or position from 0.")
@click.option("--new-id", metavar="ID", help="With `fork`, the ID of the new job.")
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
    show ID         Show a job.
    result ID       Wait for a job and print its result; indefinitely without --timeout.
    cancel ID       Cancel a job.

    \b
    With a coordinator:
    logs ID         Print the latest log lines of the job's tasks.
    trace ID        Show a breakdown of the job's time.

    \b
    With a store:
    count           Count the jobs.
    errors          Group the failed, paused and retrying jobs by their cause.
    retry-now       End the backoffs of the retrying jobs.
    stream ID       Print a job's output as it arrives, until the job ends.
    send ID NAME    Send an event to a job.
    resume ID       Continue a failed or paused job.
    fork ID         Run a job again from the step --before, as a new job.
    terminate ID    End a job and its child jobs at once, without their cleanup.
    delete ID       Delete a finished job, with its child jobs and all their data.
    suspend FLOW    Start no more jobs of a flow.
    unsuspend FLOW  Start its jobs again.
    suspended       List the suspended flows.
    check FILE      List the unfinished jobs that would not continue on this code.
    export ID PATH  Save a job with all its values as JSON, for check_replay in a test.
    schedules       List the schedules.

    With a store, `cancel`, `resume` and `delete` also take filters instead of an ID, and then apply
    to all jobs that match all filters. There is no confirmation, and no time limit without
    --timeout. If a command is interrupted, repeat it.

    The filters of `count`, `errors` and `retry-now` are optional.
    """
    verb, rest = parse_verb("jobs", _VERBS, words)
    for name in FILTERS:
        options[name] = only_value(name, options[name])
    store = durable.store_or_coordinator(store_address, where)
    _check_words(verb, rest, options, has_store=store is not None)
    if store is not None:
        durable.reject(durable.KEY_OPTIONS, durable.NOT_WITH_STORE)
        _with_store(store, verb, rest, access.timeout_s, options)
        return
    with readable_logs():
        text = run_interruptible(_ask_coordinator(where or "", verb, rest, access, options))
    if text:
        click.echo(text)


def _check_words(verb: str, rest: list[str], options: dict[str, Any], *, has_store: bool) -> None:
    """Raise UsageError unless the arguments and options are valid for the verb."""
    if has_store and "store" not in _VERBS[verb].of:
        raise click.UsageError(f"`holon jobs {verb}` is for a coordinator: use `holon jobs show`")
    if not has_store and "coordinator" not in _VERBS[verb].of:
        raise click.UsageError(f"`holon jobs {verb}` {durable.NEEDS_STORE}")
    if not has_store:
        # With a coordinator, only the list (the empty verb) has filters, and only these two.
        filters = [name for name in FILTERS if verb or name not in ("status", "flow")]
        durable.reject([*filters, "dry_run"], durable.NEEDS_STORE)
    if _VERBS[verb].words == "[ID...]":
        _check_selection(verb, rest, options, has_store=has_store)
    if verb == "suspend" and not rest[0]:
        raise click.UsageError(f"expected suspend FLOW: {_FLOW_HINT}")
    if verb == "fork" and options["before"] is None:
        raise click.UsageError("`holon jobs fork ID` needs --before STEP")


def _check_selection(
    verb: str, rest: list[str], options: dict[str, Any], *, has_store: bool
) -> None:
    """Raise UsageError unless the jobs are selected by either one ID or filters."""
    has_filter = any(options[name] is not None for name in FILTERS)
    id_count = 0 if has_filter else 1
    if len(rest) != id_count:
        either = f"either a job ID or filters ({FILTER_FLAGS})" if has_store else "a job ID"
        both = ", but not both" if has_filter else ""
        raise click.UsageError(f"expected {verb}, followed by {either}{both}")
    if verb == "resume" and options["status"] not in (None, "paused", "failed"):
        raise click.UsageError("with `resume`, --status is paused or failed")


def wait_timeout_of(timeout_s: float) -> float | None:
    """Return how long to wait for a job: without limit, unless `--timeout` was given."""
    return timeout_s if is_chosen("timeout") else None


def _with_store(
    address: str, verb: str, rest: list[str], timeout_s: float, options: dict[str, Any]
) -> None:
    """Carry out a verb on a store, and exit with its code if that is not 0."""
    from holon_actors.cli.store_client import client_at
    from holon_actors.cli.stored_jobs import StoredJobs

    act = _action(verb, rest, timeout_s, options)

    async def run() -> int:
        async with client_at(address, timeout_s) as engine:
            jobs = StoredJobs(engine, timeout_s, options["as_json"])
            await act(jobs)
            return jobs.exit_code

    try:
        with readable_logs():
            notice = "" if verb == "stream" else "cancelling"
            code = run_interruptible(run(), notice)
    except Interrupted as interrupted:
        if verb != "stream":
            raise
        # Ctrl-C is the usual way to stop following a stream, so no error is printed.
        code = exit_code_of(interrupted)
    if code:
        click.get_current_context().exit(code)


def _action(verb: str, rest: list[str], timeout_s: float, options: dict[str, Any]) -> _Action:
    """Read the files that a verb needs, and return what it does with the store."""
    from holon_actors.cli.stored_jobs import Selection

    first = rest[0] if rest else ""
    force = options["force"]
    dry_run = options["dry_run"]
    wait_timeout_s = wait_timeout_of(timeout_s)
    if verb == "check":
        from holon_actors.cli.servers.durable_file import load_durable

        file = load_durable(first)
        return lambda jobs: jobs.check(file)
    if verb == "send":
        value = data_of(options["source"], options["max_input"], options["input_format"])
        return lambda jobs: jobs.send(first, rest[1], value, options["job_key"])
    selected = filter_in(options)
    selection = Selection(selected, dry_run, wait_timeout_s)
    has_all_groups = options["as_json"] and not is_chosen("limit")
    by_filter: dict[str, _Action] = {
        "": lambda jobs: jobs.list_jobs(options["limit"], selection.selected),
        "count": selection.count,
        "errors": partial(selection.errors, limit=None if has_all_groups else options["limit"]),
        "retry-now": selection.retry_now,
        "cancel": selection.cancel,
        "resume": partial(selection.resume, force=force),
        "delete": selection.delete,
    }
    by_argument: dict[str, _Action] = {
        "show": lambda jobs: jobs.show(first),
        "result": lambda jobs: jobs.result(first, wait_timeout_s),
        "stream": lambda jobs: jobs.stream(first, options["after"], wait_timeout_s),
        "cancel": lambda jobs: jobs.cancel(first, dry_run=dry_run),
        "terminate": lambda jobs: jobs.terminate(first),
        "resume": lambda jobs: jobs.resume(first, force=force, dry_run=dry_run),
        "delete": lambda jobs: jobs.delete(first, wait_timeout_s, dry_run=dry_run),
        "fork": lambda jobs: jobs.fork(first, options["before"], options["new_id"], force=force),
        "suspend": lambda jobs: jobs.suspend(first),
        "unsuspend": lambda jobs: jobs.unsuspend(first),
        "suspended": lambda jobs: jobs.suspended(),
        "export": lambda jobs: jobs.export(first, rest[1]),
        "schedules": lambda jobs: jobs.schedules(),
    }
    return by_filter[verb] if verb in by_filter and not rest else by_argument[verb]


async def _ask_coordinator(
    where: str, verb: str, rest: list[str], access: Access, options: dict[str, Any]
) -> str:
    """Carry out a verb on a coordinator. Returns the text that is still to be printed."""
    as_json = options["as_json"]
    follow = options["follow"]
    async with cluster_at(where, access) as cluster:
        if follow or verb == "result":
            async with time_limit(f"job {rest[0]!r}", wait_timeout_of(access.timeout_s)):
                show = _follow if follow else print_result
                await show(cluster, rest[0], as_json)
            return ""
        async with time_limit("the request to the coordinator", access.timeout_s):
            if not verb:
                return await _list(cluster, options)
            if verb == "cancel":
                return await _cancel(cluster, rest[0], as_json)
            return _details_output(verb, await cluster.describe(rest[0]), as_json)


async def _list(cluster: JobApi, options: dict[str, Any]) -> str:
    from holon_actors.distributed.client.api import LISTED_MAX

    limit = options["limit"]
    status = options["status"]
    flow = options["flow"]
    # The coordinator cannot filter by flow, so fetch more jobs and filter them here.
    fetch_limit = limit if flow is None else max(limit, LISTED_MAX)
    newest = await cluster.jobs(fetch_limit, status=status)
    jobs = [job for job in newest if flow in (None, job.flow)]
    if options["as_json"]:
        return json_line(jobs[:limit])
    return table_text(list(job_rows(jobs[:limit])), of="jobs", width=terminal_width())


def _details_output(verb: str, details: JobDetails, as_json: bool) -> str:
    match verb:
        case "logs":
            return json_line(_log_of(details)) if as_json else "\n".join(log_lines(details))
        case "trace":
            return json_line(details.trace) if as_json else trace_text(details.trace)
        case _:
            return json_line(details) if as_json else details_text(details)


def _log_of(details: JobDetails) -> list[LogLine]:
    """Return the log of a job. The traceback of a failed task is its last entry."""
    if not details.traceback:
        return details.log
    finished_at = details.info.finished_at or 0.0
    return [*details.log, LogLine(finished_at, "ERROR", "holon_actors", details.traceback)]


async def _follow(cluster: JobApi, job_id: str, as_json: bool) -> None:
    """Print the log until the job ends, and then the traceback if a task has failed."""
    async for line in cluster.logs(job_id, follow=True):
        if as_json:
            click.echo(json_line(line))
        else:
            click.echo(log_text(line))
    with suppress(JobNotFound):  # only submitted jobs are kept
        without_log = replace(await cluster.describe(job_id), log=[])
        lines = map(json_line, _log_of(without_log)) if as_json else log_lines(without_log)
        for text in lines:
            click.echo(text)


async def print_result(cluster: JobApi, job_id: str, as_json: bool) -> None:
    """Print the result. Raises the job's error, or `ItemsFailed` after the other results."""
    from holon_actors.cli.each import split_outcomes

    details = await cluster.describe(job_id)
    warned: set[str] = set()
    info = details.info
    _show_new_warnings(details, warned)
    job = cluster.job(job_id)
    with progress_bar(info.flow) as bar:
        watching = asyncio.create_task(_update_bar(job, bar))
        try:
            result = await job
        except Exception as error:
            raise failure_of(info.flow, error) from error
        finally:
            watching.cancel()
    if info.status == "running":
        with suppress(JobError):  # the result is there, whatever has happened to the job since
            _show_new_warnings(await cluster.describe(job_id), warned)
    # With `--keep-going`, the job has run a wrapper that returns an outcome for each item.
    wrapped_name = name_within(info.flow)
    failed = None
    if wrapped_name is not None:
        result, failed = split_outcomes(wrapped_name, result)
    click.echo(value_text(result, as_json, terminal_width()))
    if failed is not None:
        raise failed


def _show_new_warnings(details: JobDetails, warned: set[str]) -> None:
    """Show the coordinator's warnings about a job, such as that of outdated code, once each."""
    for line in details.log:
        if (line.level, line.logger, line.worker) == ("WARNING", "holon_actors", ""):
            if line.text not in warned:
                note(f"warning: {line.text}")
            warned.add(line.text)


async def _update_bar(job: Job, bar: ProgressBar) -> None:
    while True:
        bar.update(job.progress.done, job.progress.total)
        await asyncio.sleep(BAR_S)


async def _cancel(cluster: JobApi, job_id: str, as_json: bool) -> str:
    job = await cluster.cancel(job_id)
    if job.status != "cancelled":
        raise JobError(f"job {job_id!r} has already finished: {job.status}")
    return json_line({"cancelled": job_id}) if as_json else f"cancelled {job_id}"
