"""`holon mesh`: show the services of a mesh, as one of its nodes sees them.

A *mesh* is a set of nodes that serve flows and call each other's. A *service* is a flow by its
name, and its *endpoints* are the nodes that serve it.
"""

import asyncio
import sys
from collections.abc import Iterator
from typing import Any

import click
from rich.live import Live
from rich.text import Text

from holon_actors.cli.attach.options import access_options
from holon_actors.cli.attach.targets import Access
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.mesh_client import describe
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.params import interval_option
from holon_actors.cli.output.table import table_text
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.cli.output.writing import terminal_width
from holon_actors.errors import HolonError

_EPILOG = """
JSON of `mesh`: `node`, `instance`, `ready`, `flows`, and `services` with `name`, `versions`,
`calls`, `failed`, `in_flight`, `p50`, `p99`, `endpoints`.
"""


@click.command(name="mesh", cls=DetailedCommand, epilog=_EPILOG)
@click.option(
    "--on", "endpoint", required=True, metavar="ADDRESS", help="Address of any node in the mesh."
)
@interval_option
@click.option(
    "--count",
    type=click.IntRange(min=1),
    metavar="N",
    help="Print N snapshots and exit.  [default: until Ctrl-C on a terminal, otherwise 1]",
)
@access_options
def command(
    endpoint: str, interval: float, count: int | None, access: Access, as_json: bool
) -> None:
    """Show the services of a mesh, with their health and latency.

    Lists each service's endpoints and circuit breakers as the node at ADDRESS sees them. The
    statistics cover the calls that this node made or forwarded and, for its own flows, the calls
    that it served.
    """
    if count is None and not as_json and sys.stdout.isatty():
        run_interruptible(_watch(endpoint, interval, access), notice="")
    else:
        run_interruptible(_print_snapshots(endpoint, interval, count or 1, access, as_json))


async def _watch(endpoint: str, interval: float, access: Access) -> None:
    """Show the mesh until Ctrl-C. A node that was reached once may be started again meanwhile."""
    text = _table(await describe(endpoint, access), terminal_width())
    with Live(refresh_per_second=4) as screen:
        try:
            while True:
                screen.update(Text(text))
                await asyncio.sleep(interval)
                try:
                    text = _table(await describe(endpoint, access), terminal_width())
                except HolonError as error:
                    text = str(error)
        except asyncio.CancelledError:
            return  # Ctrl-C is the normal way to end the live view


async def _print_snapshots(
    endpoint: str, interval: float, count: int, access: Access, as_json: bool
) -> None:
    for number in range(count):
        if number:
            await asyncio.sleep(interval)
        description = await describe(endpoint, access, schemas=as_json)
        if as_json:
            click.echo(json_line(description))
        else:
            click.echo(_table(description))


def _table(description: dict[str, Any], width: int | None = None) -> str:
    rows = list(_rows(description))
    if not any(row["version"] for row in rows):
        for row in rows:
            del row["version"]
    return table_text(rows, of="services", width=width)


def _rows(description: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield a row for each endpoint. Last come the node's own flows, with the calls that it has
    served.
    """
    for service in description["services"]:
        # The numbers are those of the whole service, so only its first row has them.
        measured = _call_columns(service)
        for endpoint in service["endpoints"]:
            if endpoint["instance"] != description["instance"]:
                versions = endpoint["versions"]
                yield _row(service["name"], versions, endpoint, endpoint["health"]) | measured
                measured = {}
    flows_by_name = {flow["name"]: flow for flow in description["flows"]}
    for name, flow in flows_by_name.items():
        versions = [entry["version"] for entry in description["flows"] if entry["name"] == name]
        health = "ok" if description["ready"] else description.get("health", "draining")
        yield _row(name, versions, description | flow, health) | _call_columns(flow)


def _row(
    service: str, versions: list[str | None], endpoint: dict[str, Any], health: str
) -> dict[str, Any]:
    return {
        "service": service,
        "version": ", ".join(version for version in versions if version is not None),
        "instance": endpoint["instance"],
        "address": endpoint["address"],
        "health": health,
        "in flight": endpoint["in_flight"],
    }


def _call_columns(statistics: dict[str, Any]) -> dict[str, Any]:
    calls = statistics["calls"]
    return {
        "calls": calls,
        "p50 ms": 1_000 * statistics["p50"] if calls else None,
        "p99 ms": 1_000 * statistics["p99"] if calls else None,
    }
