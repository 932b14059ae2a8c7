"""`holon coordinator`: take jobs, and spread their tasks over workers."""

from __future__ import annotations

import json
from typing import Any, get_args

import click

from holon_actors.cli.options.cluster import addresses_of, naming_key_options, peer_options
from holon_actors.cli.options.configuration import option
from holon_actors.cli.options.mesh import curve_of
from holon_actors.cli.servers.serving import ServingOptions, serve, serving_options
from holon_actors.distributed import Consensus, Coordinator
from holon_actors.mesh.balancing import StrategyName

__all__ = ["command"]


@click.command(name="coordinator")
@option("--bind", required=True, metavar="ENDPOINT", help="Where workers and clients find it.")
@option(
    "--workers",
    metavar="ADDRESSES",
    help="Dial these workers, with commas between them. Others dial in by themselves.",
)
@option(
    "--members",
    metavar="ADDRESSES",
    help="Hold all jobs together with these coordinators, so that any of them may die. This one is "
    "among them, as --advertise, else --bind, has it.",
)
@option("--data-dir", metavar="FOLDER", help="Where this member keeps the jobs, with --members.")
@option(
    "--replace",
    is_flag=True,
    help="Take the place of a member that has lost its folder, once `holon raft add` has added it.",
)
@option(
    "--strategy",
    type=click.Choice(get_args(StrategyName)),
    default="least-loaded",
    show_default=True,
    help="Who gets the next tasks.",
)
@peer_options
@serving_options
def command(
    bind: str,
    workers: str | None,
    members: str | None,
    data_dir: str | None,
    replace: bool,
    strategy: StrategyName,
    name: str | None,
    advertise: str | None,
    key: str | None,
    authorized: str | None,
    insecure: bool,
    heartbeat: float,
    as_json: bool,
    **serving: Any,
) -> None:
    """Take jobs and spread their tasks over workers, until SIGTERM or Ctrl-C.

    Prints the address once it listens. Leaves with 0 after the jobs under way have ended, and with
    1 if some had not. With --members the other coordinators go on with them.
    """
    if (members is None) != (data_dir is None):
        raise click.UsageError("--members and --data-dir belong together")
    consensus = None
    if members is not None:
        found = addresses_of("--members", members)
        consensus = Consensus(members=found, data_dir=data_dir, join=replace)

    def make() -> Coordinator:
        return Coordinator(
            addresses_of("--workers", workers),
            bind=bind,
            strategy=strategy,
            consensus=consensus,
            name=name or "coordinator",
            advertise=advertise,
            security=curve_of(key, authorized),
            insecure=insecure,
            heartbeat=heartbeat,
        )

    def announce(coordinator: Coordinator, health: str | None) -> None:
        if as_json:
            more = {} if health is None else {"health": health}
            click.echo(json.dumps({"address": coordinator.endpoint, **more}))
            return
        click.echo(f"takes jobs at {coordinator.endpoint}")
        if health is not None:
            click.echo(f"health is told at {health}")

    with naming_key_options():
        serve(make, ServingOptions(**serving), announce)
