"""The arguments and options of the commands that talk to a running system.

Three decorators build on each other: `reach_options` has the timeout and the keys, `node_options`
adds `--json` and `--debug`, and `access_options` passes the timeout and keys as one `Access`.
"""

from collections.abc import Callable
from functools import wraps
from typing import Any, TypeVar

import click

from holon_actors.cli.attach.targets import Access
from holon_actors.cli.options.configuration import option
from holon_actors.cli.options.params import (
    DURATION,
    add_options,
    debug_option,
    json_option,
    key_options,
)

F = TypeVar("F", bound=Callable[..., Any])

_TIMEOUT_S = 5.0

limit_option = click.option(
    "--limit",
    type=click.IntRange(min=1, max=20_000),
    default=1_000,
    show_default=True,
    metavar="N",
    help="Show at most N actors.",
)


hosts_store_option = option(
    "--store",
    "store_address",
    metavar="ADDRESS",
    help="Find a host of stored actors in this store, instead of ENDPOINT. The variable counts "
    "only for keys, and not while exactly one local system is running.",
)


def words_argument(metavar: str) -> Callable[[F], F]:
    """Add the positional arguments, passed on as `words`."""
    return click.argument("words", nargs=-1, metavar=metavar)


def node_options[F: Callable[..., Any]](function: F, timeout_s: float | None = None) -> F:
    """Add the options of `reach_options`, `--json` and `--debug`."""
    return reach_options(json_option(debug_option(function)), timeout_s)


def reach_options[F: Callable[..., Any]](function: F, timeout_s: float | None = None) -> F:
    """Add `--timeout`, the options for keys and `--insecure`, all for `access_of`."""
    options = (
        click.option(
            "--timeout",
            type=DURATION,
            help='Exit with 124 if there is no response within this time (such as "250ms").  '
            f"[default: {timeout_s or _TIMEOUT_S:g}s]",
        ),
        key_options(
            click.option,
            key="Secret key to connect with (NAME.key_secret, from `holon keygen`).",
            authorized="Directory with the public keys of trusted nodes. Requires --security.",
            insecure="Allow connections to other machines without keys.",
        ),
    )
    return add_options(options, function)


def access_options[F: Callable[..., Any]](function: F, timeout_s: float | None = None) -> F:
    """Add the options of `node_options`, with those for `access_of` passed on as one `access`."""

    @wraps(function)
    def command(
        *,
        timeout: float | None,
        key: str | None,
        authorized: str | None,
        insecure: bool,
        **other_options: Any,
    ) -> Any:
        limit_s = timeout_s if timeout is None else timeout
        return function(access=access_of(limit_s, key, authorized, insecure), **other_options)

    return node_options(command, timeout_s)  # type: ignore[return-value]


def sort_option(sorts: tuple[str, ...], default: str) -> Callable[[F], F]:
    """Add `--sort`, for a table of actors."""
    return click.option(
        "--sort",
        type=click.Choice(sorts),
        default=default,
        show_default=True,
        help="Sort order. depth: most unread messages; age: oldest unread message; busy: "
        "longest time on the current message.",
    )


def access_of(
    timeout: float | None, key: str | None, authorized: str | None, insecure: bool
) -> Access:
    """Combine the options into one value. Raises UsageError if only one of the two key options is
    given.
    """
    if (key is None) != (authorized is None):
        raise click.UsageError("--security and --authorized must be used together")
    return Access(
        key=key, authorized=authorized, insecure=insecure, timeout_s=timeout or _TIMEOUT_S
    )


def is_chosen(option: str) -> bool:
    """Return whether the user has given an option of the current command."""
    source = click.get_current_context().get_parameter_source(option)
    return source is not click.core.ParameterSource.DEFAULT
