"""`holon serve`: serve the flows of a file, over one or several protocols."""

from __future__ import annotations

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
from holon_actors.cli.servers.serving import (
    SERVING,
    Announcement,
    ServingOptions,
    serve,
    serving_options,
)

if TYPE_CHECKING:
    import ssl

    from holon_actors.cli.servers.server_group import ProtocolServer, ServerGroup

__all__ = ["command"]

Address = tuple[str, int]
Files = tuple[str, str, str | None]  # a certificate, its key, and the authorities of clients


@click.command(name="serve")
@click.argument("target", metavar="FILE[:FLOW]")
@option(
    "--http",
    type=HOST_PORT,
    metavar="[HOST:]PORT",
    help="Serve over HTTP on this port. HOST defaults to loopback.",
)
@option(
    "--grpc",
    type=HOST_PORT,
    metavar="[HOST:]PORT",
    help="Serve over gRPC on this port. HOST defaults to loopback.",
)
@click.option(
    "--mesh",
    "port",
    type=click.IntRange(0, 65_535),
    metavar="PORT",
    help="Serve as a mesh node on this loopback port; 0 picks a free port.",
)
@option(
    "--tokens",
    metavar="TOKENS",
    help="Comma-separated bearer tokens. HTTP and gRPC clients must send one of them.",
)
@click.option(
    "--cors",
    multiple=True,
    metavar="ORIGIN",
    help="Allow cross-origin HTTP requests from ORIGIN (repeatable).",
)
@click.option(
    "--tls-cert",
    type=click.Path(exists=True),
    metavar="FILE",
    help="TLS certificate in PEM format. Requires --tls-key.",
)
@click.option(
    "--tls-key",
    type=click.Path(exists=True),
    metavar="FILE",
    help="TLS private key in PEM format. Requires --tls-cert.",
)
@click.option(
    "--tls-clients",
    type=click.Path(exists=True),
    metavar="FILE",
    help="Require client certificates issued by one of the CAs in FILE (mutual TLS).",
)
@click.option("--access-log", is_flag=True, help="Log every HTTP request.")
@click.option("--proto", is_flag=True, help="Print the gRPC .proto file for the flows and exit.")
@click.option(
    "--reload/--no-reload",
    help="Restart the server when a Python file in or below FILE's directory changes.",
    default=False,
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
    **options: Any,
) -> None:
    """Serve the flows of a file over HTTP, gRPC or the mesh.

    Runs until SIGTERM or Ctrl-C, then shuts down gracefully. All protocols share one engine. `holon
    node` is a shorthand for serving the mesh only.
    """
    if proto:
        click.echo(_proto_of(target), nl=False)
        return
    mesh = strongest(click.get_current_context(), "port", "bind")
    if len(mesh) > 1:
        raise click.UsageError("specify either --mesh or --bind")
    if not (http or grpc or mesh):
        raise click.UsageError("specify at least one of --http PORT, --grpc PORT and --mesh PORT")
    allowed = _tokens_of(tokens)
    if allowed and http is None and grpc is None:
        raise click.UsageError("--tokens is for --http and --grpc; the mesh uses keys instead")
    tls = _tls_of(tls_cert, tls_key, tls_clients)
    if reload:
        from holon_actors.cli.servers.reloading import serve_again  # noqa: PLC0415  # for development

        serve_again(target)
        return
    if http is None and grpc is None:
        serve_node(target, port_option="--mesh", **options)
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

    names = sorted({flow.meta.name for flow in flows})
    with refusals_of_node():
        serve(make, serving, lambda servers: _announcement(servers, names))


def _announcement(servers: ServerGroup, names: list[str]) -> Announcement:
    lines = [f"  {protocol} at {address}" for protocol, address in servers.addresses.items()]
    return Announcement(
        "\n".join([f"serving {', '.join(names)}", *lines]), {**servers.addresses, "flows": names}
    )


def _tokens_of(text: str | None) -> list[str]:
    """Return the bearer tokens. Raises `UsageError` if there are none in the text: an empty file of
    secrets must not open the server to everybody.
    """
    if text is None:
        return []
    tokens = [token.strip() for token in text.split(",") if token.strip()]
    if not tokens:
        raise click.UsageError("--tokens, HOLON_TOKENS or the token file is empty")
    return tokens


def _tls_of(certificate: str | None, key: str | None, clients: str | None) -> Files | None:
    """Return the files, if they are a certificate and its key. Raises `UsageError`."""
    if (certificate is None) != (key is None):
        raise click.UsageError("--tls-cert and --tls-key must be used together")
    if certificate is None or key is None:
        if clients is not None:
            raise click.UsageError("--tls-clients needs --tls-cert and --tls-key")
        return None
    try:
        _context_of((certificate, key, None))
    except OSError as error:  # `SSLError` is one
        text = f"--tls-cert {certificate!r}, --tls-key {key!r}: not a PEM certificate and its key"
        raise click.UsageError(f"{text} ({error.strerror or error})") from error
    files = certificate, key, clients
    try:
        _context_of(files)
    except OSError as error:
        text = f"--tls-clients {clients!r}: no PEM certificates found ({error.strerror or error})"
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
