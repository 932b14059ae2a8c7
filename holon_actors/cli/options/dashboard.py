"""`--dashboard PORT`, with `--control` and its tokens, for the commands that run servers."""

from __future__ import annotations

import socket
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, TypeVar

import click
from click.core import ParameterSource

from holon_actors.cli.options.configuration import option
from holon_actors.cli.options.tokens import tokens_of
from holon_actors.errors import MissingExtra

if TYPE_CHECKING:
    from holon_actors.cli.options.durable import StoreSettings
    from holon_actors.storage.store import Store


F = TypeVar("F", bound=Callable[..., Any])
_HOST = "127.0.0.1"


@dataclass(frozen=True, kw_only=True)
class DashboardOptions:
    """The dashboard of a command. Without `tokens` it is read-only."""

    port: int
    tokens: tuple[str, ...] = field(default=(), repr=False)
    store: str | Store | None = field(default=None, repr=False)

    def check(self) -> int:
        """Return the port, or a free one for 0. Raises `MissingExtra` and `EndpointInUse`, so that
        a command can fail before it has started any work.
        """
        from holon_transports import EndpointInUse  # noqa: PLC0415  # keeps startup fast

        if find_spec("aiohttp") is None:
            raise MissingExtra("viz", "--dashboard")
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((_HOST, self.port))
            except OSError as error:
                where = f"{_HOST}:{self.port} (--dashboard)"
                raise EndpointInUse(where, str(error.strerror)) from error
            port: int = probe.getsockname()[1]
        return port

    def with_store(self, settings: StoreSettings | None) -> DashboardOptions:
        """Return these options with the store of the engine that has `settings`.

        The dashboard opens its own connection. A store in memory cannot be opened twice, so it is
        created here, and replaces the address in `settings` too.
        """
        if settings is None:
            return self
        if settings["store"].endswith(":memory:"):
            from holon_actors.storage.addresses import store_at  # noqa: PLC0415  # keeps startup fast

            settings["store"] = store_at(settings["store"])
        return replace(self, store=settings["store"])


def dashboard_options(*, has_tokens: bool = False) -> Callable[[F], F]:
    """Add the options for `dashboard_of`. A command that `has_tokens` for its clients gets
    `--token` for tokens that only the dashboard accepts.
    """
    port = click.option(
        "--dashboard",
        type=click.IntRange(0, 65_535),
        metavar="PORT",
        help="Serve the dashboard on this loopback port; 0 picks a free port.",
    )
    control = click.option(
        "--control",
        is_flag=True,
        help="Show inputs and allow changes in the dashboard. Requires --token.",
    )
    text = "Comma-separated access tokens for --control."
    if has_tokens:
        tokens = click.option(
            "--token", "control_tokens", metavar="TOKENS", help=f"{text}  [default: --tokens]"
        )
    else:
        tokens = option("--tokens", "--token", "control_tokens", metavar="TOKENS", help=text)
    return lambda function: port(control(tokens(function)))


def dashboard_of(
    options: dict[str, Any], client_tokens: str | None = None
) -> DashboardOptions | None:
    """Take the values of `dashboard_options` out of `options`. Raises UsageError."""
    port = options.pop("dashboard")
    control = options.pop("control")
    text = options.pop("control_tokens")
    source = click.get_current_context().get_parameter_source("control_tokens")
    if not control and source is ParameterSource.COMMANDLINE:
        raise click.UsageError("--token requires --dashboard and --control")
    if port is None:
        if control:
            raise click.UsageError("--control requires --dashboard")
        return None
    if not control:
        return DashboardOptions(port=port)
    if text is None:
        text = client_tokens
    tokens = tuple(tokens_of(text))
    if not tokens:
        raise click.UsageError("--control needs --token, or HOLON_TOKENS in the environment")
    return DashboardOptions(port=port, tokens=tokens)
