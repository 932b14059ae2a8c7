"""`holon worker`: run the tasks of coordinators."""

from __future__ import annotations

from typing import Any

import click

from holon_actors.cli.options.cluster import (
    addresses_of,
    naming_key_options,
    peer_arguments,
    peer_options,
)
from holon_actors.cli.options.configuration import option
from holon_actors.cli.servers.served_flows import flows_of_packages, flows_to_serve
from holon_actors.cli.servers.serving import Announcement, ServingOptions, serve, serving_options
from holon_actors.distributed import Worker

__all__ = ["command"]


@click.command(name="worker")
@click.argument("target", metavar="[FILE[:FLOW]]", required=False)
@option("--bind", metavar="ENDPOINT", help="Endpoint to listen on for coordinators.")
@option(
    "--join",
    metavar="ADDRESSES",
    help="Comma-separated addresses of coordinators to connect to, instead of listening.",
)
@option(
    "--import",
    "packages",
    multiple=True,
    metavar="PACKAGE",
    help="Also run the flows of this package and all its modules (repeatable).",
)
@option(
    "--concurrency",
    type=click.IntRange(min=1),
    metavar="N",
    help="Maximum number of concurrent tasks.  [default: number of CPU cores]",
)
@peer_options
@serving_options
def command(
    target: str | None,
    bind: str | None,
    join: str | None,
    packages: tuple[str, ...],
    concurrency: int | None,
    name: str | None,
    **options: Any,
) -> None:
    """Run tasks for a coordinator.

    The worker runs only the flows of FILE and of --import, until SIGTERM or Ctrl-C. Exits with 0
    once the running tasks have finished, or with 1 if some had to be cancelled. Those are retried
    on other workers.
    """
    if bind is None and join is None:
        raise click.UsageError("specify --bind to listen for coordinators, or --join to connect")
    if target is None and not packages:
        raise click.UsageError("no flows to run: specify FILE or --import PACKAGE")
    flows = flows_of_packages(packages)
    if target is not None:
        flows = [*flows_to_serve(target), *flows]

    def make() -> Worker:
        return Worker(
            flows=flows,
            bind=bind,
            join=addresses_of("--join", join),
            max_concurrency=concurrency,
            name=name,
            **peer_arguments(options),
        )

    def describe(worker: Worker) -> Announcement:
        names = sorted({flow.meta.name for flow in flows})
        at = "" if worker.endpoint is None else f" at {worker.endpoint}"
        return Announcement(
            f"{worker.name} runs {', '.join(names)}{at}",
            {"worker": worker.name, "address": worker.endpoint, "flows": names},
        )

    with naming_key_options():
        serve(make, ServingOptions.of(options), describe, uvloop=True)
