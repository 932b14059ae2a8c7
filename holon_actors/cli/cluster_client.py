"""Connects commands to a cluster, and runs flows on its workers.

A cluster is a set of coordinators, or for `holon run --on` also Dask or Ray. Commands that use a
store import this module too, so the modules that only a cluster needs are imported on use.

A *coordinator* accepts jobs, splits them into tasks, and gives those to its workers.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import click

from holon_actors import distributed
from holon_actors.cli.attach.targets import Access
from holon_actors.cli.errors import FlowFailed
from holon_actors.cli.options.cluster import JobTarget, addresses_of, naming_key_options
from holon_actors.cli.options.mesh import curve_of
from holon_actors.cli.output.logs import only_errors
from holon_actors.cli.output.progress import progress_bar
from holon_actors.distributed import JobError, Progress
from holon_actors.distributed.client.reducers import Reduce, known_by_name
from holon_actors.errors import ConfigError, HolonError
from holon_actors.flows import Flow
from holon_actors.flows.combinators.keep_going import keep_going as with_failures
from holon_actors.flows.errors import is_in_flow
from holon_actors.serving import StreamNeeded
from holon_actors.util.failed_task import failed_task_of

if TYPE_CHECKING:
    from holon_actors.cli.execution import FinishedRun
    from holon_actors.distributed.client.api import JobApi


BACKENDS = ("dask://", "ray://")


@asynccontextmanager
async def cluster_at(
    where: str, access: Access, *, keeps_jobs: bool = True
) -> AsyncIterator[JobApi]:
    """Connect to the coordinators at the addresses in `where`, during the block.

    With `keeps_jobs=False`, `where` may also name a Dask or Ray cluster, which stores no jobs.

    Raises UsageError, `CoordinatorUnreachable`, and `NoWorkers` for a Dask or Ray cluster.
    """
    from holon_actors.cli.attach.connection import client_name

    cluster: distributed.Coordinator | distributed.CoordinatorClient
    if where.startswith(BACKENDS):
        if keeps_jobs:
            text = "a Dask or Ray cluster does not store jobs; use holon run FILE --on"
            raise click.UsageError(f"--on {where}: {text} {where}")
        cluster = distributed.Coordinator(backend=where)
    else:
        with naming_key_options():
            cluster = distributed.CoordinatorClient(
                addresses_of("--on", where),
                name=client_name(access),
                security=curve_of(access.key, access.authorized),
                insecure=access.insecure,
            )
    # Ask for results as plain data, because this process may lack the flow's classes.
    cluster._plain = True
    with only_errors("holon_actors.remote"):  # the final error explains why a link was lost
        async with cluster:
            await cluster.wait_reachable(access.timeout_s)
            yield cluster


def reducer(name: str | None) -> Reduce | None:
    """Return the function that `--reduce` names. Raises UsageError."""
    try:
        return known_by_name(name or "", "")
    except JobError:
        raise click.UsageError(f"--reduce: {name!r} is not a known reduce function") from None


async def run_on(
    target: JobTarget,
    flow: Flow[Any, Any],
    value: Any,
    timeout_s: float | None,
    *,
    each: bool = False,
    keep_going: bool = False,
) -> FinishedRun:
    """Run a flow on a cluster. Raises `FlowFailed` with the flow's own error, and the errors of the
    cluster.
    """
    from holon_actors.cli.execution import FinishedRun

    reduce = reducer(target.reduce)
    loop = asyncio.get_running_loop()
    name = flow.meta.name
    job_flow = with_failures(flow) if keep_going else flow
    async with cluster_at(target.where, target.access, keeps_jobs=False) as cluster:
        started = loop.time()
        with progress_bar(name) as bar:

            def show(progress: Progress) -> None:
                bar.update(progress.done, progress.total)

            try:
                result = await cluster.execute(
                    job_flow,
                    value,
                    each=each,
                    wait_for_workers=target.wait_for_workers,
                    partition=target.partition,
                    slice_size=target.slice_size,
                    reduce=reduce,
                    timeout=timeout_s,
                    progress=show,
                )
            except Exception as error:
                raise failure_of(name, error) from error
        return FinishedRun(result=result, duration_s=loop.time() - started, attempts=1)


def failure_of(flow: str, error: Exception) -> HolonError:
    """Return the error to report for a job that has ended with `error`."""
    if isinstance(error, StreamNeeded) and not is_in_flow(error):
        return ConfigError(
            f"flow {flow!r} is a generator, whose items a cluster does not stream: run it without"
            " --on, or pass --each --keep-going for a list of them"
        )
    if isinstance(error, HolonError):
        return error
    task = failed_task_of(error)
    if task is None:
        return FlowFailed(flow, error, "")
    worker = f" on worker {task.worker}" if task.worker else ""
    return FlowFailed(flow, error, f"task {task.number}{worker}")
