"""`holon submit`: submit a job that keeps running after the command exits."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import click

from holon_actors.cli.attach.options import access_options
from holon_actors.cli.attach.targets import Access
from holon_actors.cli.cluster_client import cluster_at, reducer
from holon_actors.cli.commands.jobs import print_result, wait_timeout_of
from holon_actors.cli.deadline import time_limit
from holon_actors.cli.input.run_input import input_of, untyped_input_of
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.options import params
from holon_actors.cli.options.cluster import (
    check_each,
    check_slice_size,
    each_options,
    job_options,
    on_option,
)
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.durable import (
    KEY_OPTIONS,
    NEEDS_STORE,
    NOT_WITH_STORE,
    reject,
    store_option,
    store_or_coordinator,
)
from holon_actors.cli.options.job_filters import DELAY
from holon_actors.cli.output.logs import readable_logs
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.terminal_text import json_line, visible
from holon_actors.cli.servers.served_flows import flow_to_call
from holon_actors.errors import HolonError
from holon_actors.flows import Flow, as_caller
from holon_actors.flows.combinators.keep_going import keep_going as with_failures
from holon_actors.flows.inputs import ExternalInput, NamedInput

if TYPE_CHECKING:
    from holon_actors.durable.client import SubmitOptions


_COORDINATOR_OPTIONS = (
    "each",
    "keep_going",
    "partition",
    "slice_size",
    "reduce",
    "wait_for_workers",
    *KEY_OPTIONS,
)

_EPILOG = """
With a store, a word without `.py`, `/` or `:` is the name of a flow, as in `holon submit order
--input 250`. That needs none of your code, and the worker validates the input as for `holon call`.
A coordinator always needs the file. A store takes no --security, --partition, --slice-size,
--reduce, --each, --keep-going or --wait-for-workers. A coordinator takes no --delay, --key, --tag
or --if-queued.

A missing store is created. A job has at most 16 tags. With --wait, --timeout limits the wait.

JSON of `submit`: `id`, or with --wait the result itself.
"""


@click.command(name="submit", cls=DetailedCommand, epilog=_EPILOG)
@params.flow_argument
@partial(on_option, required=False)
@store_option
@params.input_option()
@params.input_format_option
@params.max_input_option("input")
@each_options
@job_options
@click.option(
    "--id",
    "job_id",
    metavar="ID",
    help="ID for the job. Submitting the same ID again does not create a second job.",
)
@click.option(
    "--priority",
    type=int,
    default=0,
    show_default=True,
    metavar="N",
    help="Priority of the job. Higher priorities run first.",
)
@click.option("--deadline", type=params.DURATION, help="Fail the job if it takes longer than this.")
@click.option(
    "--delay",
    type=DELAY,
    metavar="DURATION|TIME",
    help="With --store, start the job no earlier than this from now, or than a time with a zone, "
    "such as 2027-01-04T07:00Z.",
)
@click.option(
    "--key",
    "job_key",
    metavar="KEY",
    help="With --store, the job's key, such as a tenant. The jobs of a flow and key form a queue.",
)
@click.option(
    "--tag",
    "tags",
    multiple=True,
    metavar="TAG",
    help="With --store, a tag by which `holon jobs` finds the job. Can be repeated.",
)
@click.option(
    "--if-queued",
    type=click.Choice(["append", "skip", "replace"]),
    default="append",
    show_default=True,
    help="With --key, what to do if a job that was submitted with skip or replace has not started: "
    "keep that job, or give it this input.",
)
@click.option("--caller", metavar="NAME", help="Identity that current_call().caller returns.")
@click.option(
    "--wait", is_flag=True, help="Wait for the job, and print its result instead of its ID."
)
@partial(access_options, timeout_s=30.0)
def command(
    target: str, where: str | None, store_address: str | None, access: Access, **options: Any
) -> None:
    """Submit a job to a coordinator or a store, and print its ID.

    The job keeps running after this command exits. Use `holon jobs result ID` to wait for its
    result. With --store, the name of a flow can replace FILE[:FLOW].
    """
    store = store_or_coordinator(store_address, where)
    if store is not None:
        reject(_COORDINATOR_OPTIONS, NOT_WITH_STORE)
        work = _submit_to_store(store, *_flow_and_input(target, options), access.timeout_s, options)
    else:
        reject(["delay", "job_key", "tags", "if_queued"], NEEDS_STORE)
        work = _submit_to_coordinator(
            where or "", *_flow_and_items(target, options), access, options
        )
    if options["caller"] is not None:
        click.get_current_context().with_resource(as_caller(options["caller"]))
    with readable_logs():
        run_interruptible(work)


def _flow_and_items(target: str, options: dict[str, Any]) -> tuple[Flow[Any, Any], Any]:
    """Load the flow of a file, and return it with its input, which is a list with `--each`."""
    each = options["each"]
    keep_going = options["keep_going"]
    check_each(each, keep_going, partition=options["partition"], reduce=options["reduce"])
    check_slice_size(options["slice_size"], options["partition"])
    flow = flow_to_call(target)
    input_options = options["sources"], options["max_input"], options["input_format"]
    value = input_of(
        flow, *input_options, as_json=options["as_json"], each=each, keep_going=keep_going
    )
    if keep_going:
        flow = with_failures(flow)
    elif each:
        from holon_actors.cli.each import check_items

        check_items(flow, value)
    return flow, value


def _flow_and_input(target: str, options: dict[str, Any]) -> tuple[Flow[Any, Any] | str, Any]:
    """Return the flow of a file, or the name of a flow, and its input."""
    if target.endswith(".py") or not {":", "/"}.isdisjoint(target):
        return _flow_and_items(target, options)
    untyped = untyped_input_of(
        options["sources"],
        options["max_input"],
        options["input_format"],
        as_json=options["as_json"],
    )
    if untyped.is_named:
        # The flow's types are unknown here, so the worker converts the texts.
        return target, ExternalInput(NamedInput(untyped.value))
    return target, untyped.value


async def _submit_to_coordinator(
    where: str, flow: Flow[Any, Any], value: Any, access: Access, options: dict[str, Any]
) -> None:
    names = ("partition", "slice_size", "priority", "each", "wait_for_workers")
    settings = {name: options[name] for name in names}
    settings["reduce"] = reducer(options["reduce"])
    async with cluster_at(where, access) as cluster:
        async with time_limit("submitting the job", access.timeout_s):
            job = await cluster.submit(
                flow, value, id=options["job_id"], timeout=options["deadline"], **settings
            )
        if options["wait"]:
            _note_waiting(job.id, options)
            async with time_limit(f"job {job.id!r}", wait_timeout_of(access.timeout_s)):
                await print_result(cluster, job.id, options["as_json"])
        else:
            _print_id(job.id, options)


async def _submit_to_store(
    address: str, flow: Flow[Any, Any] | str, value: Any, timeout_s: float, options: dict[str, Any]
) -> None:
    from holon_actors.cli.store_client import client_at, responding
    from holon_actors.cli.stored_jobs import StoredJobs
    from holon_actors.durable.client import new_job

    # Build the job first, so that invalid input creates no store.
    settings = _submit_options(options)
    job = new_job(options["job_id"] or uuid4().hex, uuid4().bytes, flow, value)
    settings.apply_to(job.head)
    # With `--if-queued skip` or `replace`, an existing job may take the place of this one, so the
    # id is not known yet.
    own_id = job.head.id if settings.if_queued == "append" else None
    async with client_at(address, timeout_s, create=True) as engine:
        jobs = StoredJobs(engine, timeout_s, options["as_json"])
        async with responding(engine, timeout_s, own_id):
            job_id = (await jobs.store.submit(job, settings)).id
        if options["wait"]:
            _note_waiting(job_id, options)
        else:
            _print_id(job_id, options)
        # The job is stored, so a failure of this check must not fail the command.
        with suppress(HolonError):
            is_by_name = isinstance(flow, str) and not options["wait"]
            await jobs.warn_if_unclaimed(job_id, is_by_name=is_by_name)
        if options["wait"]:
            await jobs.result(job_id, wait_timeout_of(timeout_s))


def _submit_options(options: dict[str, Any]) -> SubmitOptions:
    """Return the checked options of the job. Raises `ConfigError` and UsageError."""
    from holon_actors.durable import client

    job_id = options["job_id"]
    key = options["job_key"]
    if_queued = options["if_queued"]
    for flag, text in (("--id", job_id), ("--key", key)):
        if text is not None:
            client.check_id(flag, text)
    if if_queued != "append" and (key is None or job_id is not None):
        raise click.UsageError(f"--if-queued {if_queued} requires --key, and takes no --id")
    return client.SubmitOptions.checked(
        "submit",
        timeout=options["deadline"],
        priority=options["priority"],
        delay=options["delay"] or 0,
        key=key,
        tags=client.check_tags("--tag", options["tags"]),
        if_queued=if_queued,
    )


def _print_id(job_id: str, options: dict[str, Any]) -> None:
    if options["as_json"]:
        click.echo(json_line({"id": job_id}))
    else:
        click.echo(visible(job_id))


def _note_waiting(job_id: str, options: dict[str, Any]) -> None:
    if not options["as_json"]:
        note(f"waiting for job {job_id}")
