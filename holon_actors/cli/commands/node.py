"""`holon node`: serve the flows of a file to the mesh, and host its actors for other nodes."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, nullcontext
from dataclasses import replace
from pathlib import PurePath
from typing import TYPE_CHECKING, Any

import click
from holon_transports import InvalidEndpoint
from holon_transports.endpoints import check_protected, parse_endpoint

from holon_actors import mesh
from holon_actors.actors import ActorSystem, InvalidAddress
from holon_actors.actors.remote.endpoints import findable_endpoint
from holon_actors.cli.input.loading import autouse_resources
from holon_actors.cli.options.cluster import naming_key_options
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.configuration import option, strongest
from holon_actors.cli.options.durable import StoreSettings, engine_options, settings_of
from holon_actors.cli.options.idempotency_store import store_of
from holon_actors.cli.options.mesh import curve_of, discovery_of, node_options
from holon_actors.cli.options.workers import label_option
from holon_actors.cli.servers.actor_host import ActorHost, in_cluster
from holon_actors.cli.servers.served_flows import flows_and_actors, warn_without_store
from holon_actors.cli.servers.serving import (
    Announcement,
    ServingOptions,
    serve,
    serving_options,
)
from holon_actors.flows import Flow
from holon_actors.runtime import Engine
from holon_actors.serving import IdempotencyStore

if TYPE_CHECKING:
    from holon_actors.durable import DurableEngine

__all__ = [
    "command",
    "durable_engine",
    "entity_types",
    "kept_answers",
    "make_node",
    "make_server_engine",
    "node_options",
    "refusals_of_node",
    "serve_node",
]


_EPILOG = """
Other nodes can run the `@remotable` classes that FILE defines or imports here, with
`dispatcher=Remote(...)` or `spawn_remote`. Such a file needs no flow. It may be the script that
spawns the actors, if it does that under `if __name__ == "__main__"`. After SIGTERM, each actor of
`Remote` finishes its current message within --drain-timeout, and restarts on another host.

The node retries --join until a seed responds, and joins a restarted seed again if that has the same
system name. It ignores HOLON_JOIN, which names coordinators.

JSON of `node`: as for `holon serve`, and `actors` and `labels` if it has any.
"""


def _seeds(_context: click.Context, _option: click.Parameter, values: Any) -> tuple[str, ...]:
    seeds = tuple(seed.strip() for value in values for seed in value.split(",") if seed.strip())
    if values and not seeds:
        raise click.BadParameter("give the address of a seed, such as tcp://10.0.0.1:7400")
    try:
        for seed in seeds:
            parse_endpoint(seed)
            findable_endpoint(seed)
    except (InvalidEndpoint, InvalidAddress) as error:
        raise click.BadParameter(str(error)) from error
    return seeds


@click.command(name="node", cls=DetailedCommand, epilog=_EPILOG)
@click.argument("target", metavar="FILE[:FLOW]")
@click.option(
    "--port",
    type=click.IntRange(0, 65_535),
    metavar="PORT",
    help="Loopback port to listen on; 0 picks a free port, as does --join with local seeds.",
)
@option(
    "--join",
    "seeds",
    multiple=True,
    callback=_seeds,
    envvar="HOLON_NODE_JOIN",
    metavar="ADDRESSES",
    help="Seeds of the cluster to join (repeatable, or comma-separated). With keys, add ?peer=NAME "
    "to each.",
)
@label_option(option, "actors")
@node_options
@engine_options
@serving_options
def command(target: str, **options: Any) -> None:
    """Serve the flows of a file as a mesh node, and host its actors.

    Prints its address once it accepts calls, and runs until SIGTERM or Ctrl-C. Exits with 0 once
    the calls in flight have finished, or with 1 if some had to be cancelled.
    """
    settings = settings_of(options)
    serve_node(target, settings, **options)


def make_server_engine(target: str, slots: int, system: ActorSystem | None = None) -> Engine:
    """Return the engine for the servers of a file."""
    resources = autouse_resources(target)
    return Engine(max_concurrency=slots, queue_size=slots, system=system, resources=resources)


def make_node(
    target: str,
    flows: list[Flow[Any, Any]],
    *,
    port: int | None,
    bind: str | None,
    name: str | None,
    instance: str | None,
    advertise: str | None,
    key: str | None,
    authorized: str | None,
    insecure: bool,
    heartbeat: float,
    discovery: str | None,
    discovery_token_file: str | None,
    discovery_ca: str | None,
    discovery_cert: str | None,
    discovery_key: str | None,
    max_concurrency: int,
    drain_delay: float | None,
    labels: tuple[str, ...] = (),
    engine: Engine | None = None,
    store: IdempotencyStore | None = None,
    durable: DurableEngine | None = None,
) -> mesh.MeshNode:
    """Return the node that the options describe."""
    where = strongest(click.get_current_context(), "port", "bind")
    node = mesh.MeshNode(
        service_name(target, name),
        port=None if "bind" in where else port,
        bind=bind if "bind" in where else None,
        instance=instance,
        flows=flows,
        engine=engine or make_server_engine(target, max_concurrency),
        discovery=discovery_of(
            discovery,
            token_file=discovery_token_file,
            ca=discovery_ca,
            cert=discovery_cert,
            key=discovery_key,
        ),
        drain_delay=drain_delay or 0.0,
        advertise=advertise,
        security=curve_of(key, authorized),
        insecure=insecure,
        heartbeat=heartbeat,
        idempotency_store=store,
        store=durable,
    )
    if labels:
        node.system.labels = frozenset(labels)
    if durable is not None and (durable._entities.types or key or insecure):
        durable._given_system = node.system
    return node


def entity_types(durable: DurableEngine | None) -> list[str]:
    """Return the names of the hosted entity types."""
    return [] if durable is None else sorted(durable._entities.types)


def durable_engine(
    target: str, flows: list[Flow[Any, Any]], settings: StoreSettings | None
) -> DurableEngine | None:
    """Return the engine for the jobs, schedules and entities of a file, or None without a store."""
    if settings is None:
        warn_without_store(target)
        return None
    from holon_actors.cli.servers.durable_file import DurableFile  # noqa: PLC0415  # only then

    return DurableFile.of(target, flows).engine(**settings)


def kept_answers(
    target: str, members: dict[str, str] | str | None, options: dict[str, Any]
) -> AbstractAsyncContextManager[IdempotencyStore | None]:
    """Return the connection to `--idempotency-store`, with the name and keys of the node."""
    service = service_name(target, options["name"])
    security = curve_of(options["key"], options["authorized"])
    return store_of(members, service, security, insecure=options["insecure"])


def service_name(target: str, name: str | None) -> str:
    """Return the name of a service: by default that of its file."""
    return name or PurePath(target.partition(":")[0]).stem


def serve_node(
    target: str,
    settings: StoreSettings | None,
    *,
    port_option: str = "--port",
    uvloop: bool = False,
    seeds: tuple[str, ...] = (),
    **options: Any,
) -> None:
    """Run a node until a signal comes. `port_option` is what the command calls its port."""
    serving = ServingOptions.taken_from(options)
    where = strongest(click.get_current_context(), "port", "bind")
    with naming_key_options():
        for seed in seeds:
            is_protected = bool(options["key"] or options["insecure"])
            check_protected(seed, parse_endpoint(seed), protected=is_protected)
    if not where and seeds and all(parse_endpoint(seed).is_local for seed in seeds):
        options["port"] = 0
    elif len(where) != 1:
        raise click.UsageError(f"specify either {port_option} or --bind")
    flows, actors = flows_and_actors(target, has_store=settings is not None)
    names = sorted({flow.meta.name for flow in flows})
    service = service_name(target, options["name"])
    members = options.pop("store_members")
    durable = durable_engine(target, flows, settings)

    @asynccontextmanager
    async def make() -> AsyncIterator[ActorHost]:
        async with (
            kept_answers(target, members, options) as store,
            make_node(target, flows, store=store, durable=durable, **options) as node,
            in_cluster(node.system, seeds) if seeds else nullcontext(),
        ):
            yield ActorHost(node)

    def describe(host: ActorHost) -> Announcement:
        node = host.node
        fields = {"node": node.describe()["node"], "instance": node.instance}
        labels = sorted(node.system.labels)
        lists = {"entities": entity_types(durable), "actors": actors, "labels": labels}
        hosted = {kind: each for kind, each in lists.items() if each}
        also = "".join(f"; {kind}: {', '.join(each)}" for kind, each in hosted.items())
        return Announcement(
            f"{service} serves {', '.join(names) or 'no flows'} at {node.endpoint}{also}",
            {**fields, "address": node.endpoint, "flows": names, **hosted},
        )

    with refusals_of_node():
        serve(make, replace(serving, service=service), describe, uvloop=uvloop)


@contextmanager
def refusals_of_node() -> Iterator[None]:
    """Turn what a node refuses into errors that name the options."""
    try:
        with naming_key_options():
            yield
    except InvalidAddress as error:  # of --name
        raise click.UsageError(str(error)) from error
