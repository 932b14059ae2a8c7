"""`holon coordinator`: take jobs, and spread their tasks over workers."""

import gc
from typing import Any, get_args

import click

from holon_actors.cli.options import cluster
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.configuration import option
from holon_actors.cli.options.dashboard import dashboard_of, dashboard_options
from holon_actors.cli.options.workers import uvloop_option, wait_for_workers_option
from holon_actors.cli.servers.interface import Announcement
from holon_actors.cli.servers.serving import ServingOptions, serve, serving_options
from holon_actors.distributed import Consensus, Coordinator
from holon_actors.mesh.balancing import StrategyName

# The number of allocations between two garbage collections. With Python's default of 700, a job's
# objects would survive many collections, and be examined again and again. Raising the number is
# safe, as no user code runs in a coordinator.
_YOUNG_OBJECTS = 50_000


@click.command(
    name="coordinator",
    cls=DetailedCommand,
    epilog="JSON of `coordinator`: once it has started, `address`.",
)
@option(
    "--bind",
    required=True,
    metavar="ENDPOINT",
    help="Endpoint to listen on for workers and clients.",
)
@option(
    "--workers",
    metavar="ADDRESSES",
    help="Comma-separated addresses of workers to connect to. Other workers can still join.",
)
@option(
    "--members",
    metavar="ADDRESSES",
    help="Comma-separated addresses of the coordinators that replicate all jobs, for failover. "
    "Include this coordinator's --advertise address, or else its --bind address.",
)
@option(
    "--data-dir",
    metavar="DIR",
    help="Directory in which this member stores the jobs. Requires --members.",
)
@option(
    "--replace",
    is_flag=True,
    help="Wait to be added to a running group with `holon raft add`, in place of a removed member.",
)
@option(
    "--strategy",
    type=click.Choice(get_args(StrategyName)),
    default="least-loaded",
    show_default=True,
    help="Load balancing strategy for assigning tasks to workers.",
)
@click.option("--supervise", hidden=True, help="The local cluster whose dead workers to replace.")
@wait_for_workers_option(option)
@uvloop_option
@cluster.peer_options
@dashboard_options()
@serving_options
def command(
    bind: str,
    workers: str | None,
    members: str | None,
    data_dir: str | None,
    replace: bool,
    strategy: StrategyName,
    name: str | None,
    **options: Any,
) -> None:
    """Accept jobs and distribute their tasks to workers.

    Prints its address once it is listening, and runs until SIGTERM or Ctrl-C. Exits with 0 once the
    running jobs have finished, or with 1 if some did not finish. With --members, the other
    coordinators take those over.
    """
    if (members is None) != (data_dir is None):
        raise click.UsageError("--members and --data-dir must be used together")
    options["dashboard"] = dashboard_of(options)
    consensus = None
    if members is not None:
        addresses = cluster.addresses_of("--members", members)
        consensus = Consensus(members=addresses, data_dir=data_dir, join=replace)

    def make() -> Coordinator:
        return Coordinator(
            cluster.addresses_of("--workers", workers),
            bind=bind,
            strategy=strategy,
            consensus=consensus,
            wait_for_workers=options["wait_for_workers"],
            name=name or "coordinator",
            **cluster.peer_arguments(options),
        )

    def describe(coordinator: Coordinator) -> Announcement:
        address = coordinator.endpoint
        return Announcement(f"accepting jobs at {address}", {"address": address})

    if options["supervise"] is not None:
        # Other coordinators start faster without this import.
        from holon_actors.cli.servers.worker_supervisor import supervise_workers  # noqa: PLC0415

        supervise_workers(options["supervise"])
    gc.set_threshold(_YOUNG_OBJECTS)
    with cluster.naming_key_options():
        serve(make, ServingOptions.of(options), describe, uvloop=not options["no_uvloop"])
