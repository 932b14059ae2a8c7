"""The options that tell a mesh node where to listen, and where others are."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

import click

from holon_actors.cli.options.configuration import option
from holon_actors.cli.options.idempotency_store import store_option
from holon_actors.cli.options.params import DURATION

if TYPE_CHECKING:
    from holon_transports import Curve

    from holon_actors.mesh import Discovery

__all__ = ["curve_of", "discovery_of", "heartbeat_option", "node_options"]

F = TypeVar("F", bound=Callable[..., Any])


def heartbeat_option(function: F) -> F:
    """Add `--heartbeat`. Passed on in seconds."""
    return option(
        "--heartbeat",
        type=DURATION,
        default="1s",
        show_default=True,
        metavar="DURATION",
        help="Heartbeat interval. A lost peer is detected within two intervals. Increase it on "
        "heavily loaded machines.",
    )(function)


def node_options(function: F) -> F:
    """Add where a node listens, with which keys, and how it finds others, and how much it does."""
    options = (
        option("--name", metavar="NAME", help="Name of the service.  [default: the file name]"),
        option(
            "--instance", metavar="NAME", help="Name of this replica.  [default: host and port]"
        ),
        option(
            "--bind", metavar="ENDPOINT", help="Endpoint to listen on, instead of a loopback port."
        ),
        option(
            "--advertise",
            metavar="ENDPOINT",
            help="Endpoint that other nodes should connect to, if it differs from --bind.",
        ),
        option(
            "--security", "key", metavar="KEY", help="Secret key of the node, from `holon keygen`."
        ),
        option(
            "--authorized",
            metavar="DIR",
            help="Directory with the public keys of authorized callers.",
        ),
        option(
            "--insecure", is_flag=True, help="Allow connections from other machines without keys."
        ),
        heartbeat_option,
        option(
            "--discovery",
            metavar="WHERE",
            help="Service discovery: comma-separated node addresses, dns:NAME, zeroconf, etcd:URL "
            "or consul:URL. Put a URL with a password in the environment, or in the file "
            "named by HOLON_DISCOVERY_FILE.",
        ),
        option(
            "--max-concurrency",
            type=click.IntRange(min=1),
            default=200,
            show_default=True,
            metavar="N",
            help="Maximum number of concurrent calls. Up to N more are queued.",
        ),
        option(
            "--drain-delay",
            type=DURATION,
            metavar="DURATION",
            help="Keep accepting calls for this long after SIGTERM, so that callers and load "
            "balancers have time to notice.",
        ),
        store_option,
    )
    for add in reversed(options):
        function = add(function)
    return function


def curve_of(key: str | None, authorized: str | None) -> Curve | None:
    """Return the keys of a node. Raises `UsageError` if only one of the two options is given."""
    if (key is None) != (authorized is None):
        raise click.UsageError("--security and --authorized must be used together")
    if key is None or authorized is None:
        return None
    from holon_transports import Curve  # noqa: PLC0415  # not for --help

    return Curve(key, authorized=authorized)


def discovery_of(where: str | None) -> Discovery | None:
    """Return the discovery that `--discovery` names. Raises its errors, such as `MissingExtra`."""
    if where is None:
        return None
    from holon_actors import InvalidAddress, mesh  # noqa: PLC0415  # not for --help
    from holon_actors.actors.remote.endpoints import named_peer  # noqa: PLC0415  # as above

    kind, _, rest = where.partition(":")
    match kind:
        case "zeroconf":
            return mesh.ZeroconfDiscovery()
        case "dns":
            return mesh.DnsDiscovery(rest.partition("?")[0], peer=named_peer(rest) or None)
        case "etcd":
            return mesh.EtcdDiscovery(rest)
        case "consul":
            return mesh.ConsulDiscovery(rest)
    try:
        return mesh.StaticDiscovery([each.strip() for each in where.split(",") if each.strip()])
    except InvalidAddress as error:
        raise click.UsageError(f"--discovery: {error}") from error
