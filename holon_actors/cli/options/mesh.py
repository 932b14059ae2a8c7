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

__all__ = ["curve_of", "discovery_of", "node_options"]

F = TypeVar("F", bound=Callable[..., Any])


def node_options(function: F) -> F:
    """Add where a node listens, with which keys, and how it finds others, and how much it does."""
    options = (
        option("--name", metavar="NAME", help="The service.  [default: the file's name]"),
        option("--instance", metavar="NAME", help="This replica.  [default: host and port]"),
        option("--bind", metavar="ENDPOINT", help="Listen here instead of at loopback."),
        option(
            "--advertise", metavar="ENDPOINT", help="Where others find the node, if not at --bind."
        ),
        option("--security", "key", metavar="KEY", help="The secret key of the node."),
        option("--authorized", metavar="FOLDER", help="The public keys of those who may call."),
        option("--insecure", is_flag=True, help="Listen beyond this machine without keys."),
        option(
            "--heartbeat",
            type=DURATION,
            default="1s",
            show_default=True,
            metavar="DURATION",
            help="Notice a lost peer within two of these. Longer for machines that are very busy.",
        ),
        option(
            "--discovery",
            metavar="WHERE",
            help="How to find other nodes: their addresses with commas between them, dns:NAME, "
            "zeroconf, etcd:URL or consul:URL. A URL with a password belongs into the environment, "
            "or into the file that HOLON_DISCOVERY_FILE names.",
        ),
        option(
            "--max-concurrency",
            type=click.IntRange(min=1),
            default=200,
            show_default=True,
            metavar="N",
            help="Run at most N calls at once; as many may wait.",
        ),
        option(
            "--drain-delay",
            type=DURATION,
            metavar="DURATION",
            help="Go on taking calls for so long after SIGTERM, for callers whose news is old.",
        ),
        store_option,
    )
    for add in reversed(options):
        function = add(function)
    return function


def curve_of(key: str | None, authorized: str | None) -> Curve | None:
    """Return the keys of a node. Raises `UsageError` if only one of the two options is given."""
    if (key is None) != (authorized is None):
        raise click.UsageError("--security and --authorized belong together")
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
