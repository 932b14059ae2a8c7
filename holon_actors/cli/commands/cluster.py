"""`holon cluster`: a coordinator and workers on this machine, in the background."""

import math
import os
from collections.abc import Callable
from typing import Any

import click

from holon_actors.cli.exits import ExitCode
from holon_actors.cli.input.loading import load_all
from holon_actors.cli.options.command_group import CommandGroup, example_text
from holon_actors.cli.options.dashboard import dashboard_of, dashboard_options
from holon_actors.cli.options.params import debug_option, duration_option, json_option
from holon_actors.cli.options.workers import wait_for_workers_option, worker_options
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.table import table_text
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.cli.servers.cluster_process import ClusterProcess
from holon_actors.cli.servers.cluster_state import ClusterState
from holon_actors.cli.servers.local_cluster import LocalCluster
from holon_actors.cli.servers.thread_limits import thread_limits
from holon_actors.typed_values.setting_checks import require_posix
from holon_actors.util.cgroups import available_cores

_EPILOG = """
Every COMMAND accepts --json and --debug. See its --help.

`restart` uses the directory and environment of `up`. The old workers take as long as their tasks
need, and `status` shows them as draining.

JSON of `cluster up`: `name`, `address`, `workers`. `cluster restart` adds `started` and `draining`.

JSON of `cluster status`: `name`, `address`, and `processes` with `process`, `pid`, `state`.

JSON of `cluster down`: `ended`, `killed`.
"""


def _common_options[F: Callable[..., Any]](function: F) -> F:
    name = click.option(
        "--name",
        default="default",
        show_default=True,
        metavar="NAME",
        help="Name of the cluster, if you run several.",
    )
    return name(json_option(debug_option(function)))


@click.group(name="cluster", cls=CommandGroup, epilog=_EPILOG)
def command() -> None:
    """Manage a local cluster that runs in the background.

    The cluster is a coordinator and its workers, all on this machine.
    """
    require_posix("holon cluster")


@command.command(name="up", epilog=example_text("cluster up tasks.py --workers 4"))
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
@worker_options(click.option)
@wait_for_workers_option(click.option)
@dashboard_options()
@duration_option("--timeout", "60s", "Time to wait for the processes to start.")
@_common_options
def up(
    target: str, workers: int | None, timeout: float, name: str, as_json: bool, **options: Any
) -> None:
    """Start a cluster and print its address.

    Starts a coordinator, and workers that run the flows of FILE. A worker that exits is replaced.

    BLAS and OpenMP get an equal share of the cores in each task, unless you have set
    OMP_NUM_THREADS or a library's own variable.
    """
    dashboard = dashboard_of(options)
    # Load the file here first, so that an error shows on the terminal and not in a worker's log.
    load_all(target)
    cluster = ClusterState(name)
    cores = math.ceil(available_cores())
    count = workers or cores
    limits = thread_limits(os.environ, cores, slots=count * options["concurrency"])
    coordinator_arguments = _arguments(options, "bind", "wait_for_workers")
    worker_arguments = _arguments(options, "concurrency", "isolation", "max_tasks")
    worker_arguments += [f"--label={label}" for label in options["labels"]]
    LocalCluster(cluster).start(
        coordinator_arguments,
        [target, *worker_arguments],
        count,
        timeout,
        dashboard,
        variables=limits,
    )
    if as_json:
        fields = {"name": name, "address": cluster.address, "workers": count}
        click.echo(json_line(fields | _dashboard_field(cluster)))
    else:
        click.echo(cluster.address)
        note(f"{count} workers started; their logs are in {cluster.folder}")
        if cluster.dashboard:
            note(f"dashboard at {cluster.dashboard}")


def _dashboard_field(cluster: ClusterState) -> dict[str, str]:
    return {"dashboard": cluster.dashboard} if cluster.dashboard else {}


def _arguments(options: dict[str, Any], *names: str) -> list[str]:
    """Return the named options that are set, as arguments for a child process."""
    set_names = (name for name in names if options[name] is not None)
    return [f"--{name.replace('_', '-')}={options[name]}" for name in set_names]


@command.command(name="restart", epilog=example_text("cluster restart"))
@duration_option("--timeout", "60s", "Time to wait for the new workers to start.")
@_common_options
def restart(timeout: float, name: str, as_json: bool) -> None:
    """Load new code, without losing a job.

    Starts new workers with the options of `up`. The old ones then finish their tasks and exit. If a
    new worker fails to start, the old ones keep running, and the command exits with 1.
    """
    cluster = ClusterState.find(name)
    started = [member.name for member in LocalCluster(cluster).restart(timeout)]
    draining = [member.name for member in cluster.members if member.is_draining]
    if as_json:
        fields = {"name": name, "address": cluster.address, "workers": len(started)}
        click.echo(json_line(fields | {"started": started, "draining": draining}))
        return
    note(f"started with the new code: {', '.join(started)}")
    if draining:
        note(f"still finishing tasks with the old code: {', '.join(draining)}")


@command.command(name="status", epilog=example_text("cluster status"))
@_common_options
def status(name: str, as_json: bool) -> None:
    """Show the processes of a cluster.

    Exits with 1 if any of them is no longer running.
    """
    cluster = ClusterState.find(name)
    rows = [
        {"process": member.name, "pid": member.pid, "state": _state_of(member)}
        for member in cluster.members
    ]
    if as_json:
        fields = {"name": name, "address": cluster.address, "processes": rows}
        click.echo(json_line(fields | _dashboard_field(cluster)))
    else:
        click.echo(f"{name} at {cluster.address}")
        if cluster.dashboard:
            click.echo(f"dashboard at {cluster.dashboard}")
        click.echo(table_text(rows, of="processes"))
    if any(row["state"] == "ended" for row in rows):
        click.get_current_context().exit(ExitCode.FAILED)


def _state_of(member: ClusterProcess) -> str:
    if member.is_draining:
        return "draining"
    return "running" if member.lives else "ended"


@command.command(name="down", epilog=example_text("cluster down"))
@duration_option("--timeout", "30s", "Time to wait for running jobs to finish.")
@_common_options
def down(timeout: float, name: str, as_json: bool) -> None:
    """Stop a cluster once its jobs have finished.

    Exits with 1 if a process had to be killed.
    """
    killed = [member.name for member in LocalCluster(ClusterState.find(name)).stop(timeout)]
    if as_json:
        click.echo(json_line({"ended": name, "killed": killed}))
    elif killed:
        note(f"killed after the timeout: {', '.join(killed)}")
    if killed:
        click.get_current_context().exit(ExitCode.FAILED)
