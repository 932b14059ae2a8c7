"""`holon cluster`: a coordinator and workers on this machine, in the background."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Any, TypeVar

import click

from holon_actors.cli.exits import ExitCode
from holon_actors.cli.input.loading import load_all
from holon_actors.cli.options.command_group import CommandGroup
from holon_actors.cli.options.params import DURATION, debug_option, json_option
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.table import table_text
from holon_actors.cli.servers.local_cluster import LocalCluster
from holon_actors.typed_values.to_json import dump_json

__all__ = ["command"]

F = TypeVar("F", bound=Callable[..., Any])


def _common_options(function: F) -> F:
    name = click.option(
        "--name",
        default="default",
        show_default=True,
        metavar="NAME",
        help="Name of the cluster, if you run several.",
    )
    return name(json_option(debug_option(function)))


def _timeout_option(default: str, text: str) -> Callable[[F], F]:
    return click.option(
        "--timeout",
        type=DURATION,
        default=default,
        show_default=True,
        metavar="DURATION",
        help=text,
    )


@click.group(
    name="cluster",
    cls=CommandGroup,
    epilog="Every COMMAND accepts --json and --debug. See its --help.",
)
def command() -> None:
    """Manage a local cluster that runs in the background.

    The cluster is a coordinator and its workers, all on this machine.
    """


@command.command(name="up")
@click.argument("target", metavar="FILE[:FLOW]")
@click.option(
    "--workers",
    type=click.IntRange(min=1),
    metavar="N",
    help="Number of workers to start.  [default: number of CPU cores]",
)
@click.option(
    "--concurrency",
    type=click.IntRange(min=1),
    default=1,
    show_default=True,
    metavar="N",
    help="Maximum number of concurrent tasks per worker.",
)
@click.option(
    "--bind",
    default="tcp://127.0.0.1:0",
    metavar="ENDPOINT",
    help="Endpoint that the coordinator listens on.  [default: a free loopback port]",
)
@_timeout_option("60s", "Time to wait for the processes to start.")
@_common_options
def up(
    target: str,
    workers: int | None,
    concurrency: int,
    bind: str,
    timeout: float,
    name: str,
    as_json: bool,
) -> None:
    """Start a cluster and print its address.

    Starts a coordinator, and workers that run the flows of FILE.
    """
    load_all(target)  # if it cannot be loaded, that is better said here
    cluster = LocalCluster(name)
    count = workers or len(os.sched_getaffinity(0))
    cluster.start(target, bind, count, ("--concurrency", str(concurrency)), timeout)
    if as_json:
        click.echo(dump_json({"name": name, "address": cluster.address, "workers": count}))
    else:
        click.echo(cluster.address)
        note(f"{count} workers started; their logs are in {cluster.folder}")


@command.command(name="status")
@_common_options
def status(name: str, as_json: bool) -> None:
    """Show the processes of a cluster.

    Exits with 1 if any of them is no longer running.
    """
    cluster = LocalCluster.find(name)
    rows = [
        {"process": each.name, "pid": each.pid, "state": "running" if each.lives else "ended"}
        for each in cluster.members
    ]
    if as_json:
        click.echo(dump_json({"name": name, "address": cluster.address, "processes": rows}))
    else:
        click.echo(f"{name} at {cluster.address}")
        click.echo(table_text(rows, of="processes"))
    if any(row["state"] == "ended" for row in rows):
        click.get_current_context().exit(ExitCode.FAILED)


@command.command(name="down")
@_timeout_option("30s", "Time to wait for running jobs to finish.")
@_common_options
def down(timeout: float, name: str, as_json: bool) -> None:
    """Stop a cluster once its jobs have finished.

    Exits with 1 if a process had to be killed.
    """
    killed = [each.name for each in LocalCluster.find(name).stop(timeout)]
    if as_json:
        click.echo(dump_json({"ended": name, "killed": killed}))
    elif killed:
        note(f"killed after the timeout: {', '.join(killed)}")
    if killed:
        click.get_current_context().exit(ExitCode.FAILED)
