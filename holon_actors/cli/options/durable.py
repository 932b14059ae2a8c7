"""The options for a store of durable jobs, and the choice between a store and a coordinator.

A store may be set in the environment while `--on` is typed, or the other way round. The option from
the stronger source wins (see `configuration.py`).
"""

import os
from collections.abc import Callable, Sequence
from typing import Any

import click
from click.core import ParameterSource

from holon_actors.cli.options.configuration import VARIABLES, option, strongest
from holon_actors.cli.options.params import DURATION

StoreSettings = dict[str, Any]  # keyword arguments of `DurableEngine`

# The parameters for the keys of encrypted connections.
KEY_OPTIONS = ("key", "authorized", "insecure")
# Two reasons for `reject`. Each follows the name of an option in the error.
NOT_WITH_STORE = "is for a coordinator, and has no effect with a store"
NEEDS_STORE = "requires --store"

store_option = option(
    "--store",
    "store_address",
    metavar="ADDRESS",
    help="Store of durable jobs and stored actors: the path of a SQLite file, or postgresql://...",
)


def engine_options[F: Callable[..., Any]](function: F) -> F:
    """Add `--store`, `--lease` and the retentions, for `settings_of`."""
    lease = option(
        "--lease",
        type=DURATION,
        help="With --store, the time after which others take over the jobs of this process if it "
        "stops responding.  [default: 10s]",
    )
    retention = option(
        "--retention",
        type=DURATION,
        help="With --store, how long a finished job and its ID are kept.  [default: 7d]",
    )
    failed_retention = option(
        "--failed-retention",
        type=DURATION,
        help="With --store, how long a failed job is kept, if not for --retention.",
    )
    return store_option(lease(retention(failed_retention(function))))


def store_or_coordinator(address: str | None, where: str | None) -> str | None:
    """Return the address of the store, or None if `--on` counts. Raises UsageError."""
    if address is None and where is None:
        raise click.UsageError("specify --on for a coordinator, or --store for durable jobs")
    return _chosen_store(address, "where")


def _chosen_store(address: str | None, coordinator: str | None) -> str | None:
    """Return the address of the store, or None if the coordinator counts instead.

    `coordinator` is the name of the parameter that has its address. Of the two parameters, the one
    from the stronger source wins. Raises UsageError if both come from the same source.
    """
    if address is None or coordinator is None:
        return address
    ctx = click.get_current_context()
    winners = strongest(ctx, "store_address", coordinator)
    if len(winners) > 1:
        both = " and ".join(_as_given(ctx, name) for name in winners)
        raise click.UsageError(f"{both} are mutually exclusive: use a store or a coordinator")
    return None if winners == [coordinator] else address


def settings_of(options: dict[str, Any], coordinator: str | None = None) -> StoreSettings | None:
    """Take the values of `engine_options` out of `options`. Returns None without a store. Raises
    UsageError.
    """
    store_address = options.pop("store_address")
    durations = {name: options.pop(name) for name in ("lease", "retention", "failed_retention")}
    address = _chosen_store(store_address, coordinator)
    if address is not None:
        return {"store": address} | {
            setting: seconds for setting, seconds in durations.items() if seconds is not None
        }
    source = click.get_current_context().get_parameter_source
    # If a coordinator has overridden the store, durations from the store's source are ignored too.
    store_source = None if store_address is None else source("store_address")
    reject([name for name in durations if source(name) is not store_source], NEEDS_STORE)
    return None


def reject(names: Sequence[str], reason: str) -> None:
    """Raise UsageError if one of these parameters was given."""
    ctx = click.get_current_context()
    for name in strongest(ctx, *names):
        raise click.UsageError(f"{_as_given(ctx, name)} {reason}")


def _as_given(ctx: click.Context, name: str) -> str:
    """Return the flag of a parameter, or its variable if the value comes from there."""
    parameter = next(candidate for candidate in ctx.command.params if candidate.name == name)
    if ctx.get_parameter_source(name) is ParameterSource.ENVIRONMENT:
        variable = str(parameter.envvar)
        return variable if os.environ.get(variable) else f"{variable}_FILE"
    return max(parameter.opts, key=len)


def hide_store(arguments: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return the arguments and the environment for a child process. The address of a store may have
    a password, so it moves to the environment, which other users cannot read.
    """
    remaining: list[str] = []
    address = None
    rest = iter(arguments)
    for argument in rest:
        flag, has_value, value = argument.partition("=")
        if flag == "--store":
            address = value if has_value else next(rest, "")
        else:
            remaining.append(argument)
    if address is None:
        return remaining, dict(os.environ)
    variable = VARIABLES["--store"]
    environment = {name: value for name, value in os.environ.items() if name != f"{variable}_FILE"}
    return remaining, environment | {variable: address}
