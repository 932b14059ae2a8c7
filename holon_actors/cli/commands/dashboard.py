"""`holon dashboard`: a page that shows a running system, a store, or both."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.attach.options import access_of, reach_options, words_argument
from holon_actors.cli.attach.targets import no_more, split_words
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.configuration import option
from holon_actors.cli.options.durable import store_option
from holon_actors.cli.options.tokens import tokens_of
from holon_actors.cli.output.reporting import printable
from holon_actors.cli.servers.interface import Announcement
from holon_actors.cli.servers.serving import ServingOptions, serve, serving_options
from holon_actors.util.posix import IS_POSIX

if TYPE_CHECKING:
    from holon_actors.viz.dashboard import Dashboard


PORT = 3400

_EPILOG = """
It never creates the store. A store from `HOLON_STORE` or a configuration file is shown beside the
local system, if exactly one is running. If the port in `HOLON_HEALTH` is taken, as within the pod
of a server, it logs a warning, and runs without that port.

On a serving command, `--dashboard PORT` serves one dashboard for a command's store and all its
processes. The port stays the same after a reload. A coordinator's dashboard also shows the actors
of each worker that you have started with --bind, --dashboard or `HOLON_ATTACH=1`.

JSON of `dashboard`: once it has started, `address`, `system`.
"""


@click.command(name="dashboard", cls=DetailedCommand, epilog=_EPILOG)
@words_argument("[ENDPOINT]")
@click.option(
    "--port",
    type=click.IntRange(0, 65_535),
    default=PORT,
    show_default=True,
    metavar="N",
    help="Loopback port to serve the dashboard on; 0 picks a free port.",
)
@click.option(
    "--control",
    is_flag=True,
    help="Allow seeing inputs and results, and making changes, from the dashboard. Requires "
    "--tokens.",
)
@option(
    "--tokens",
    "--token",
    "tokens",
    metavar="TOKENS",
    help="Comma-separated access tokens for --control. The dashboard asks for one of them.",
)
@store_option
@reach_options
@serving_options
@click.pass_context
def command(
    ctx: click.Context,
    /,
    words: tuple[str, ...],
    port: int,
    control: bool,
    tokens: str | None,
    store_address: str | None,
    timeout: float | None,
    key: str | None,
    authorized: str | None,
    insecure: bool,
    **serving: Any,
) -> None:
    """Serve a live web dashboard for a system or a store.

    Prints the dashboard's URL, and runs until SIGTERM or Ctrl-C. ENDPOINT is the same as for `holon
    attach`, and is optional if only one local system is running. The dashboard reconnects if the
    system restarts. With --store, it needs no running engine, and shows a system only if you pass
    ENDPOINT. It also shows the keys of the store's stored actors, while a host of them runs.
    """
    parsed = split_words(words, path=False)
    no_more(parsed)
    access = access_of(timeout, key, authorized, insecure)
    control_tokens = _tokens_of(ctx, tokens) if control else []
    if not control and ctx.get_parameter_source("tokens") is click.core.ParameterSource.COMMANDLINE:
        raise click.UsageError("--token requires --control")
    has_system = parsed.endpoint is not None or store_address is None or _has_implicit_system(ctx)
    # `make` fills in the system's label once it has connected, for `describe`.
    system_field: dict[str, str | None] = {"system": None}

    @asynccontextmanager
    async def make() -> AsyncIterator[Dashboard]:
        from holon_actors.cli.attach.connection import client_system  # noqa: PLC0415  # keeps startup fast
        from holon_actors.cli.attach.following import followed  # noqa: PLC0415
        from holon_actors.cli.attach.store_hosts import AnyHost  # noqa: PLC0415
        from holon_actors.viz.dashboard import Dashboard  # noqa: PLC0415

        async with AsyncExitStack() as stack:
            system = None
            checks = serving["health"] is not None
            if has_system:
                following = followed(parsed.endpoint, access, checks=checks)
                system = await stack.enter_async_context(following)
                system_field["system"] = system.label
            dashboard = Dashboard(system, store=store_address, port=port, tokens=control_tokens)
            client = await stack.enter_async_context(client_system(access))
            dashboard._key_hosts = AnyHost(client, dashboard._store, access.timeout_s)
            yield await stack.enter_async_context(dashboard)

    def describe(dashboard: Dashboard) -> Announcement:
        store = dashboard.store_name
        subjects = []
        if system_field["system"]:
            subjects.append(system_field["system"])
        fields = {"address": dashboard.address, **system_field}
        if store:
            subjects.append(f"the store {store}")
            fields["store"] = store
        text = f"dashboard for {' and '.join(subjects)} at {dashboard.address}"
        return Announcement(printable(text), fields)

    # Under `kubectl exec`, the command inherits HOLON_HEALTH from the server that has that port.
    is_inherited = ctx.get_parameter_source("health") is click.core.ParameterSource.ENVIRONMENT
    serve(make, ServingOptions(**serving, health_is_optional=is_inherited), describe)


def _has_implicit_system(ctx: click.Context) -> bool:
    """Return whether to show a local system beside the store, although no ENDPOINT names it.

    That needs exactly one local system, and a store that does not come from `--store`. HOLON_STORE
    is usually set for other commands, so it does not mean that the user wants only the store.
    """
    from holon_actors.actors.admin import local_systems  # noqa: PLC0415  # keeps startup fast

    is_asked = ctx.get_parameter_source("store_address") is click.core.ParameterSource.COMMANDLINE
    return IS_POSIX and not is_asked and len(local_systems()) == 1


def _tokens_of(ctx: click.Context, text: str | None) -> list[str]:
    tokens = tokens_of(text)
    if not tokens:
        raise click.UsageError("--control needs --token, or HOLON_TOKENS in the environment", ctx)
    return tokens
