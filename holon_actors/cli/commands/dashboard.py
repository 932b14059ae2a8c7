"""`holon dashboard`: a page that shows a running system."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.attach.options import access_of, reach_options, words_argument
from holon_actors.cli.attach.targets import no_more, split_words
from holon_actors.cli.options.configuration import option
from holon_actors.cli.output.reporting import printable
from holon_actors.cli.servers.serving import Announcement, ServingOptions, serve, serving_options

if TYPE_CHECKING:
    from holon_actors.viz.dashboard import Dashboard

__all__ = ["command"]

PORT = 3400


@click.command(name="dashboard")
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
    help="Allow stopping actors and sending messages from the dashboard. Requires --tokens.",
)
@option(
    "--tokens",
    "--token",
    "tokens",
    metavar="TOKENS",
    help="Comma-separated access tokens for --control. The dashboard asks for one of them.",
)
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
    timeout: float | None,
    key: str | None,
    authorized: str | None,
    insecure: bool,
    **serving: Any,
) -> None:
    """Serve a live web dashboard for a running system.

    Prints the dashboard's URL, and runs until SIGTERM or Ctrl-C. ENDPOINT is the same as for `holon
    attach`, and is optional if only one local system is running. The dashboard reconnects if the
    system restarts.
    """
    given = split_words(words, path=False)
    no_more(given)
    access = access_of(timeout, key, authorized, insecure)
    allowed = _tokens_of(ctx, tokens) if control else []
    if not control and ctx.get_parameter_source("tokens") is click.core.ParameterSource.COMMANDLINE:
        raise click.UsageError("--token requires --control")
    label = ""

    @asynccontextmanager
    async def make() -> AsyncIterator[Dashboard]:
        from holon_actors.cli.attach.following import followed  # noqa: PLC0415  # not for --help
        from holon_actors.viz.dashboard import Dashboard  # noqa: PLC0415  # as above

        nonlocal label
        async with followed(given.endpoint, access, checks=serving["health"] is not None) as system:
            label = system.label
            async with Dashboard(system, port=port, tokens=allowed) as dashboard:
                yield dashboard

    def describe(dashboard: Dashboard) -> Announcement:
        return Announcement(
            printable(f"dashboard for {label} at {dashboard.address}"),
            {"address": dashboard.address, "system": label},
        )

    serve(make, ServingOptions(**serving), describe)


def _tokens_of(ctx: click.Context, text: str | None) -> list[str]:
    found = [token.strip() for token in (text or "").split(",") if token.strip()]
    if not found:
        raise click.UsageError("--control needs --token, or HOLON_TOKENS in the environment", ctx)
    return found
