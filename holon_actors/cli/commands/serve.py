"""`holon serve`: serve the flows of a file, over one or several protocols."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import click

from holon_actors.actors import ActorSystem
from holon_actors.cli.commands.node import (
    durable_engine,
    entity_types,
    kept_answers,
    make_node,
    make_server_engine,
    node_options,
    refusals_of_node,
    serve_node,
    service_name,
)
from holon_actors.cli.options.cluster import peer_arguments
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.configuration import strongest
from holon_actors.cli.options.dashboard import dashboard_of, dashboard_options
from holon_actors.cli.options.durable import StoreSettings, engine_options, settings_of
from holon_actors.cli.options.processes import (
    check_shared_store,
    process_options,
    run_reloading,
    watchdog_s_of,
)
from holon_actors.cli.options.protocols import ProtocolOptions, protocol_options
from holon_actors.cli.servers.served_flows import flows_and_authenticator
from holon_actors.cli.servers.serving import (
    Announcement,
    ServingOptions,
    serve,
    serving_options,
)
from holon_actors.cli.servers.socket_file import socket_endpoint

if TYPE_CHECKING:
    from holon_actors.cli.servers.process_group import ProcessGroup
    from holon_actors.cli.servers.served_process import ServedProcess
    from holon_actors.cli.servers.server_group import ServerGroup
    from holon_actors.durable import DurableEngine


_EPILOG = """
A flow is served under the name that you set with `name=`, or else under its name in the file.
During a shutdown, new calls are rejected so that callers try another server. The exit code is 1 if
calls had to be cancelled, or threads did not finish. With --reload, calls get 3s by default.

--cors-credentials requires --cors with origins other than `*`. A Raft group for --idempotency-store
runs a `KeyValue`, and is written as `a=tcp://10.0.0.1:7501,b=tcp://10.0.0.2:7501`.

JSON of `serve`, `node`: once they accept calls, `node`, `instance`, `address`, `flows`. With --http
or --grpc, `serve` adds the address of each protocol as `http`, `grpc` and `mesh`, and with
--processes their `pids`. Those that host entities add `entities`.
"""


@click.command(name="serve", cls=DetailedCommand, epilog=_EPILOG)
@click.argument("target", metavar="FILE[:FLOW]")
@protocol_options
@click.option(
    "--mesh",
    "port",
    type=click.IntRange(0, 65_535),
    metavar="PORT",
    help="Serve as a mesh node on this loopback port; 0 picks a free port.",
)
@process_options(
    processes="Serve from N supervised processes. SIGHUP then loads new code without losing a "
    "call.",
    watchdog_default="30s, or --timeout if that is longer",
    reload="Restart the server when a Python file in or below FILE's directory changes.",
)
@click.option("--proto", is_flag=True, help="Print the gRPC .proto file for the flows and exit.")
@click.option("--no-uvloop", is_flag=True, help="Do not use uvloop, even if it is installed.")
@node_options
@engine_options
@dashboard_options(has_tokens=True)
@serving_options
def command(
    target: str, processes: int | None, proto: bool, reload: bool, no_uvloop: bool, **options: Any
) -> None:
    """Serve the flows of a file over HTTP, gRPC or the mesh.

    Runs until SIGTERM or Ctrl-C, then shuts down gracefully. All protocols share one engine. `holon
    node` is a shorthand for serving the mesh only. With --store, durable flows run as jobs, and so
    do the schedules of FILE. Its entities are hosted at the mesh endpoint, or else on a socket
    file.
    """
    from holon_actors.cli.servers.served_process import ServedProcess  # noqa: PLC0415  # not for --help

    protocols = ProtocolOptions.taken_from(options)
    watchdog_s = watchdog_s_of(options.pop("watchdog_timeout"), processes, protocols.timeout)
    if proto:
        _print_proto(target, protocols)
        return
    mesh = strongest(click.get_current_context(), "port", "bind")
    if len(mesh) > 1:
        raise click.UsageError("specify either --mesh or --bind")
    if not (protocols.http or protocols.grpc or mesh):
        raise click.UsageError("specify at least one of --http PORT, --grpc PORT and --mesh PORT")
    if processes is not None and mesh:
        raise click.UsageError(
            "--processes does not work with --mesh or --bind: start several nodes instead"
        )
    dashboard = dashboard_of(options, protocols.tokens)
    if dashboard is not None and dashboard.tokens and not (protocols.http or protocols.grpc):
        protocols = replace(protocols, tokens=None)  # they are for the dashboard alone
    protocols.check()
    settings = settings_of(options)
    check_shared_store(processes, settings)
    process = ServedProcess.of_environment()
    # With --processes, the supervising process has the dashboard.
    options["dashboard"] = dashboard.with_store(settings) if dashboard and not process else None
    if reload and process is None:
        run_reloading(target, (), ["inspect", target], dashboard)
    elif protocols.http is None and protocols.grpc is None:
        serve_node(target, settings, port_option="--mesh", uvloop=not no_uvloop, **options)
    elif processes is not None and process is None:
        _supervise(target, processes, watchdog_s, protocols, settings, options)
    else:
        options["durable"] = settings
        _serve(target, protocols, process, options, has_mesh=bool(mesh), uvloop=not no_uvloop)


def _serve(
    target: str,
    protocols: ProtocolOptions,
    process: ServedProcess | None,
    options: dict[str, Any],
    *,
    has_mesh: bool,
    uvloop: bool,
) -> None:
    from holon_actors.cli.servers.served_process import SupervisedGroup  # noqa: PLC0415
    from holon_actors.cli.servers.server_group import ServerGroup  # noqa: PLC0415  # not for --help

    settings = options.pop("durable")
    flows, authenticate = flows_and_authenticator(
        target, protocols.authenticate, has_store=settings is not None
    )
    names = sorted({flow.meta.name for flow in flows})
    serving = ServingOptions.taken_from(options)
    members = options.pop("store_members")
    durable = durable_engine(target, flows, settings)
    service = service_name(target, options["name"])
    entities = entity_types(durable)
    serving = replace(serving, service=service)

    @asynccontextmanager
    async def make() -> AsyncIterator[ServerGroup]:
        async with (
            _system_of_entities(None if has_mesh else durable, service, options) as system,
            kept_answers(target, members, options) as store,
        ):
            engine = make_server_engine(target, options["max_concurrency"], system)
            found = protocols.servers(
                process,
                service,
                flows=flows,
                engine=engine,
                idempotency_store=store if store is not None or process is None else process.store,
                authenticate=authenticate,
                store=durable,
                drain_delay=options["drain_delay"] or 0.0,
            )
            if has_mesh:
                found["mesh"] = make_node(
                    target, flows, engine=engine, store=store, durable=durable, **options
                )
            group = ServerGroup(engine, found)
            if process is not None:
                group = SupervisedGroup(
                    engine, found, process, names, serving.drain_timeout, entities
                )
            async with group:
                yield group

    def describe(group: ServerGroup) -> Announcement:
        instance = group.instance or options["instance"]
        return _announcement(group.addresses, names, entities, service, instance)

    with refusals_of_node():
        if process is None:
            serve(make, serving, describe, uvloop=uvloop)
        else:  # the supervising process has the health checks, and does the talking
            serve(make, replace(serving, health=None), None, uvloop=uvloop)


def _system_of_entities(
    durable: DurableEngine | None, service: str, options: dict[str, Any]
) -> AbstractAsyncContextManager[ActorSystem | None]:
    """Give an engine without a mesh node a system, if it hosts entities or has keys to ask them."""
    if durable is None or not (durable._entities.types or options["key"] or options["insecure"]):
        return nullcontext()
    bind = socket_endpoint() if durable._entities.types else None
    peer: dict[str, Any] = peer_arguments(options) | {"advertise": None}
    durable._given_system = ActorSystem(service if options["key"] else "server", bind=bind, **peer)
    return durable._given_system


def _supervise(
    target: str,
    count: int,
    watchdog_s: float,
    protocols: ProtocolOptions,
    store: StoreSettings | None,
    options: dict[str, Any],
) -> None:
    from holon_actors.cli.servers import process_group  # noqa: PLC0415  # not for --help

    service = service_name(target, options["name"])
    serving = ServingOptions.of(options)
    settings = process_group.GroupSettings(
        count=count,
        http=protocols.http,
        grpc=protocols.grpc,
        drain_s=serving.drain_timeout + (options["drain_delay"] or 0.0),
        watchdog_s=watchdog_s,
        store=None if store is None else store["store"],
        has_dashboard=serving.dashboard is not None,
    )

    def describe(group: ProcessGroup) -> Announcement:
        schemes = {"http": "http://" if protocols.tls_cert is None else "https://", "grpc": ""}
        addresses = {}
        for protocol, scheme in schemes.items():
            if (address := getattr(protocols, protocol)) is not None:
                host = f"[{address[0]}]" if ":" in address[0] else address[0]
                addresses[protocol] = f"{scheme}{host}:{group.ports[protocol]}"
        said = _announcement(addresses, group.flows, group.entities, service, options["instance"])
        return group.with_pids(said)

    serve(lambda: process_group.ProcessGroup(settings), serving, describe)


def _announcement(
    addresses: dict[str, str],
    flows: list[str],
    entities: list[str],
    service: str,
    instance: str | None,
) -> Announcement:
    lines = [f"  {protocol} at {address}" for protocol, address in addresses.items()]
    address = addresses.get("mesh") or next(iter(addresses.values()))
    instance = instance or f"{socket.gethostname()}-{address.rpartition(':')[2]}"
    fields = {"node": service, "instance": instance, "address": address, **addresses}
    hosted = {"entities": entities} if entities else {}
    lines += [f"  entities {', '.join(entities)}"] if entities else []
    return Announcement(
        "\n".join([f"serving {', '.join(flows) or 'no flows'}", *lines]),
        fields | {"flows": flows} | hosted,
    )


def _print_proto(target: str, protocols: ProtocolOptions) -> None:
    from holon_actors.integrations.grpc import proto_of  # noqa: PLC0415  # an extra

    flows, _ = flows_and_authenticator(target, protocols.authenticate)
    click.echo(proto_of(flows, lock=protocols.proto_lock), nl=False)
