"""`holon serve`: serve the flows of a file, over one or several protocols."""

from __future__ import annotations

import json
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.commands.node import (
    kept_answers,
    make_node,
    node_options,
    refusals_of_node,
    serve_node,
)
from holon_actors.cli.options.configuration import option, strongest
from holon_actors.cli.options.params import HOST_PORT
from holon_actors.cli.servers.served_flows import flows_to_serve
from holon_actors.cli.servers.serving import SERVING, ServingOptions, serve, serving_options

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable
    from contextlib import AbstractAsyncContextManager

    from holon_actors.cli.servers.server_group import ProtocolServer, ServerGroup

__all__ = ["command"]

Address = tuple[str, int]
Files = tuple[str, str, str | None]  # a certificate, its key, and the authorities of clients


@click.command(name="serve")
@click.argument("target", metavar="FILE[:FLOW]")
@option("--http", type=HOST_PORT, metavar="[HOST:]PORT", help="Serve over HTTP.")
@option("--grpc", type=HOST_PORT, metavar="[HOST:]PORT", help="Serve over gRPC.")
@click.option(
    "--mesh",
    "port",
    type=click.IntRange(0, 65_535),
    metavar="PORT",
    help="Serve to the mesh, at this port of loopback; 0 picks a free one.",
)
@option(
    "--tokens",
    metavar="TOKENS",
    help="Callers over HTTP and gRPC have to send one of these bearer tokens, with commas between.",
)
@click.option("--cors", multiple=True, metavar="ORIGIN", help="Pages of ORIGIN may call over HTTP.")
@click.option("--tls-cert", type=click.Path(exists=True), metavar="FILE", help="With --tls-key.")
@click.option("--tls-key", type=click.Path(exists=True), metavar="FILE", help="With --tls-cert.")
@click.option(
    "--tls-clients",
    type=click.Path(exists=True),
    metavar="FILE",
    help="Callers need a certificate that one of these authorities has issued.",
)
@click.option("--access-log", is_flag=True, help="Log each request over HTTP.")
@click.option("--proto", is_flag=True, help="Print the .proto of the flows for gRPC, and leave.")
@click.option(
    "--reload/--no-reload", help="Start anew when a Python file beside FILE changes.", default=False
)
@node_options
@serving_options
def command(
    target: str,
    http: Address | None,
    grpc: Address | None,
    tokens: str | None,
    cors: tuple[str, ...],
    tls_cert: str | None,
    tls_key: str | None,
    tls_clients: str | None,
    access_log: bool,
    proto: bool,
    reload: bool,
    as_json: bool,
    **options: Any,
) -> None:
    """Serve every flow of FILE, until SIGTERM or Ctrl-C.

    All protocols share one engine. `holon node` is the short form for the mesh alone.
    """
    if proto:
        click.echo(_proto_of(target), nl=False)
        return
    mesh = strongest(click.get_current_context(), "port", "bind")
    if len(mesh) > 1:
        raise click.UsageError("either --mesh or --bind")
    if not (http or grpc or mesh):
        raise click.UsageError("one of --http PORT, --grpc PORT and --mesh PORT, or several")
    allowed = _tokens_of(tokens)
    if allowed and http is None and grpc is None:
        raise click.UsageError("--tokens is for --http and --grpc: callers of the mesh have keys")
    tls = _tls_of(tls_cert, tls_key, tls_clients)
    if reload:
        from holon_actors.cli.servers.reloading import serve_again  # noqa: PLC0415  # for development

        serve_again(target)
        return
    if http is None and grpc is None:
        serve_node(target, as_json=as_json, port_option="--mesh", **options)
        return
    flows = flows_to_serve(target)
    serving = ServingOptions(**{name: options.pop(name) for name in SERVING})

    members = options.pop("store_members")

    @asynccontextmanager
    async def make() -> AsyncIterator[ServerGroup]:
        from holon_actors.cli.servers.server_group import ServerGroup  # noqa: PLC0415  # not for --help
        from holon_actors.runtime import Engine  # noqa: PLC0415  # as above

        most = options["max_concurrency"]
        engine = Engine(max_concurrency=most, queue_size=most)
        async with kept_answers(target, members, options) as store:
            common = {
                "flows": flows,
                "engine": engine,
                "idempotency_store": store,
                "tokens": allowed,
                "drain_delay": options["drain_delay"] or 0.0,
            }
            found: dict[str, ProtocolServer] = {}
            if http is not None:
                found["http"] = _http(http, tls, common, cors=cors, access_log=access_log)
            if grpc is not None:
                found["grpc"] = _grpc(grpc, tls, common)
            if mesh:
                found["mesh"] = make_node(target, flows, engine=engine, store=store, **options)
            async with ServerGroup(engine, found) as servers:
                yield servers

    _serve_group(make, sorted({flow.meta.name for flow in flows}), serving, as_json=as_json)


def _serve_group(
    make: Callable[[], AbstractAsyncContextManager[ServerGroup]],
    names: list[str],
    serving: ServingOptions,
    *,
    as_json: bool,
) -> None:
    """Run several servers until a signal comes."""

    def announce(servers: ServerGroup, health: str | None) -> None:
        found = servers.addresses | ({} if health is None else {"health": health})
        if as_json:
            click.echo(json.dumps({**found, "flows": names}))
            return
        click.echo(f"serving {', '.join(names)}")
        for way, address in found.items():
            click.echo(f"  {way} at {address}")

    with refusals_of_node():
        serve(make, serving, announce)


def _tokens_of(text: str | None) -> list[str]:
    """Return the bearer tokens. Raises `UsageError` if there are none in the text: an empty file of
    secrets must not open the server to everybody.
    """
    if text is None:
        return []
    tokens = [token.strip() for token in text.split(",") if token.strip()]
    if not tokens:
        raise click.UsageError("--tokens, or the file with them, is empty")
    return tokens


def _tls_of(certificate: str | None, key: str | None, clients: str | None) -> Files | None:
    """Return the files, if they are a certificate and its key. Raises `UsageError`."""
    if (certificate is None) != (key is None):
        raise click.UsageError("--tls-cert and --tls-key belong together")
    if certificate is None or key is None:
        if clients is not None:
            raise click.UsageError("--tls-clients needs --tls-cert and --tls-key")
        return None
    try:
        _context_of((certificate, key, None))
    except OSError as error:  # `SSLError` is one
        text = f"--tls-cert {certificate!r}, --tls-key {key!r}: no certificate with its key, in PEM"
        raise click.UsageError(f"{text} ({error.strerror or error})") from error
    files = certificate, key, clients
    try:
        _context_of(files)
    except OSError as error:
        text = f"--tls-clients {clients!r}: no certificates, in PEM ({error.strerror or error})"
        raise click.UsageError(text) from error
    return files


def _context_of(files: Files) -> ssl.SSLContext:
    import ssl  # noqa: PLC0415  # rarely needed

    certificate, key, clients = files
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(certificate, key, password="")  # a server cannot ask for one
    if clients is not None:
        context.load_verify_locations(clients)
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def _http(
    address: Address, tls: Files | None, common: dict[str, Any], **options: Any
) -> ProtocolServer:
    from holon_actors.integrations.http import HttpServer  # noqa: PLC0415  # an extra

    host, port = address
    context = None if tls is None else _context_of(tls)
    if options["access_log"]:
        logging.getLogger("holon_actors.access").setLevel(logging.INFO)  # whatever --log-level says
    return HttpServer(host=host, port=port, tls=context, **common, **options)


def _grpc(address: Address, tls: Files | None, common: dict[str, Any]) -> ProtocolServer:
    from holon_actors.integrations.grpc import GrpcServer, server_credentials  # noqa: PLC0415

    credentials = None if tls is None else server_credentials(*tls)
    host, port = address
    return GrpcServer(host=host, port=port, credentials=credentials, **common)


def _proto_of(target: str) -> str:
    from holon_actors.integrations.grpc import proto_of  # noqa: PLC0415  # an extra

    return proto_of(flows_to_serve(target))
