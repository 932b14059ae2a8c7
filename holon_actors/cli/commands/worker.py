"""`holon worker`: run the tasks of coordinators."""

from __future__ import annotations

import io
import sys
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import click

from holon_actors.cli.options.cluster import (
    addresses_of,
    naming_key_options,
    peer_arguments,
    peer_options,
)
from holon_actors.cli.options.configuration import option
from holon_actors.cli.options.workers import uvloop_option, worker_options
from holon_actors.cli.servers.served_flows import flows_of_packages, flows_to_serve
from holon_actors.cli.servers.serving import Announcement, ServingOptions, serve, serving_options
from holon_actors.cli.servers.worker_restart import CommandWorker, Handover, Launch
from holon_actors.flows import Flow
from holon_actors.flows.requirements import labels_of
from holon_actors.interprocess.pinned_sources import imported_sources, pin_sources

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
@worker_options(option)
@uvloop_option
@peer_options
@serving_options
def command(
    target: str | None,
    bind: str | None,
    join: str | None,
    packages: tuple[str, ...],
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
    launch, received = Launch(), Handover.receive()
    serving = replace(ServingOptions.of(options), captures_info=True)
    handover = received or Handover(bind=bind, health=serving.health)
    flows = _load(target, packages, handover)
    made: list[CommandWorker] = []

    def make() -> CommandWorker:
        worker = CommandWorker(
            handover,
            flows=flows,
            join=addresses_of("--join", join),
            max_concurrency=options["concurrency"],
            labels=options["labels"],
            isolation=options["isolation"],
            max_tasks=options["max_tasks"],
            name=name,
            **peer_arguments(options),
        )
        made.append(worker)
        return worker

    def describe(worker: CommandWorker) -> Announcement | None:
        return _announcement(worker, flows) if received is None else None

    with naming_key_options():
        serving = replace(serving, health=handover.health)
        health = serve(make, serving, describe, uvloop=not options["no_uvloop"])
    if made[0].should_restart:
        launch.repeat(made[0].hand_over(health))


def _load(target: str | None, packages: Sequence[str], handover: Handover) -> list[Flow[Any, Any]]:
    """Return the flows, and note their sources for the processes that start later."""
    if isinstance(sys.stdout, io.TextIOWrapper):  # what tasks print must not wait in a buffer
        sys.stdout.reconfigure(line_buffering=True)
    pin_sources(handover.sources)
    flows = flows_of_packages(packages)
    if target is not None:
        flows = [*flows_to_serve(target), *flows]
    handover.sources = imported_sources()
    return flows


def _announcement(worker: CommandWorker, flows: list[Flow[Any, Any]]) -> Announcement:
    names = sorted({flow.meta.name for flow in flows if labels_of(flow).issubset(worker.labels)})
    lacking = {
        flow.meta.name: sorted(labels_of(flow).difference(worker.labels))
        for flow in flows
        if flow.meta.name not in names
    }
    at = "" if worker.endpoint is None else f" at {worker.endpoint}"
    text = f"{worker.name} runs {', '.join(names) or 'no flows'}{at}"
    for name, labels in sorted(lacking.items()):
        text += f"; {name} requires --label {','.join(labels)}"
    fields: dict[str, Any] = {"worker": worker.name, "address": worker.endpoint, "flows": names}
    if worker.labels or lacking:
        fields |= {"labels": list(worker.labels), "lacks_labels": lacking}
    return Announcement(text, fields)
