"""`holon submit`: submit a job that keeps running after the command exits."""

from __future__ import annotations

from functools import partial
from typing import Any

import click

from holon_actors.cli.attach.connection import Access
from holon_actors.cli.attach.options import access_options
from holon_actors.cli.cluster_client import cluster_at, reducer
from holon_actors.cli.deadline import time_limit
from holon_actors.cli.each import check_items
from holon_actors.cli.formats import Format
from holon_actors.cli.input.run_input import input_of
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.options.cluster import check_each, each_options, job_options, on_option
from holon_actors.cli.options.params import (
    DURATION,
    flow_argument,
    input_format_option,
    input_option,
    max_input_option,
)
from holon_actors.cli.output.logs import readable_logs
from holon_actors.cli.servers.served_flows import flow_to_call
from holon_actors.flows import Flow
from holon_actors.flows.keep_going import keep_going as with_failures
from holon_actors.typed_values.to_json import dump_json

__all__ = ["command"]


@click.command(name="submit")
@flow_argument
@on_option
@input_option()
@input_format_option
@max_input_option("input")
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
@click.option(
    "--deadline",
    type=DURATION,
    metavar="DURATION",
    help="Fail the job if it takes longer than this.",
)
@partial(access_options, timeout_s=30.0)
def command(
    target: str,
    where: str,
    sources: tuple[str, ...],
    input_format: Format | None,
    max_input: int,
    each: bool,
    keep_going: bool,
    partition: str | None,
    reduce: str | None,
    wait_for_workers: float | None,
    job_id: str | None,
    priority: int,
    deadline: float | None,
    access: Access,
    as_json: bool,
) -> None:
    """Submit a job to a coordinator and print its ID.

    The job keeps running after this command exits. Use `holon jobs result ID` to wait for its
    result.
    """
    check_each(each, keep_going, partition=partition, reduce=reduce)
    flow = flow_to_call(target)
    value = input_of(flow, sources, max_input, input_format, as_json=as_json, each=each)
    if keep_going:
        flow = with_failures(flow)
    elif each:
        check_items(flow, value)
    options = {
        "id": job_id,
        "partition": partition,
        "reduce": reducer(reduce),
        "timeout": deadline,
        "priority": priority,
        "each": each,
        "wait_for_workers": wait_for_workers,
    }
    with readable_logs():
        accepted = run_interruptible(_submit(where, flow, value, access, options))
    click.echo(dump_json({"id": accepted}) if as_json else accepted)


async def _submit(
    where: str, flow: Flow[Any, Any], value: Any, access: Access, options: dict[str, Any]
) -> str:
    limit = time_limit("submitting the job", access.timeout_s)
    async with cluster_at(where, access) as cluster, limit:
        return (await cluster.submit(flow, value, **options)).id
