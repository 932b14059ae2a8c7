"""`holon worker`: run the tasks of coordinators."""

from __future__ import annotations

import json
from typing import Any

import click

from holon_actors.cli.options.cluster import addresses_of, naming_key_options, peer_options
from holon_actors.cli.options.configuration import option
from holon_actors.cli.options.mesh import curve_of
from holon_actors.cli.servers.served_flows import flows_of_packages, flows_to_serve
from holon_actors.cli.servers.serving import ServingOptions, serve, serving_options
from holon_actors.distributed import Worker

__all__ = ["command"]


@click.command(name="worker")
@click.argument("target", metavar="[FILE[:FLOW]]", required=False)
@option("--bind", metavar="ENDPOINT", help="Where coordinators find it.")
@option(
    "--join", metavar="ADDRESSES", help="Dial these coordinators instead, with commas between them."
)
@option(
    "--import",
    "packages",
    multiple=True,
    metavar="PACKAGE",
    help="Run the flows of this package too, and of all modules in it. May be given several times.",
)
@option(
    "--concurrency",
    type=click.IntRange(min=1),
    metavar="N",
    help="Run at most N tasks at once.  [default: the number of cores]",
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
    advertise: str | None,
    key: str | None,
    authorized: str | None,
    insecure: bool,
    heartbeat: float,
    as_json: bool,
    **serving: Any,
) -> None:
    """Run the tasks of coordinators, until SIGTERM or Ctrl-C.

    Only the flows of FILE, and those of --import, run here. Leaves with 0 after the tasks under way
    have ended, and with 1 if some had to be cancelled: other workers run these.
    """
    if bind is None and join is None:
        raise click.UsageError("--bind for coordinators to dial, or --join to dial them")
    if target is None and not packages:
        raise click.UsageError("which flows? Give FILE or --import PACKAGE")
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
            advertise=advertise,
            security=curve_of(key, authorized),
            insecure=insecure,
            heartbeat=heartbeat,
        )

    def announce(worker: Worker, health: str | None) -> None:
        names = sorted({flow.meta.name for flow in flows})
        if as_json:
            more = {} if health is None else {"health": health}
            found = {"worker": worker.name, "address": worker.endpoint, "flows": names}
            click.echo(json.dumps(found | more))
            return
        at = "" if worker.endpoint is None else f" at {worker.endpoint}"
        click.echo(f"{worker.name} runs {', '.join(names)}{at}")
        if health is not None:
            click.echo(f"health is told at {health}")

    with naming_key_options():
        serve(make, ServingOptions(**serving), announce)
