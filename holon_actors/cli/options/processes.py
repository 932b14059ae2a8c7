"""`--processes`, `--watchdog-timeout` and `--reload`, of `holon serve` and `holon worker`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

import click
from click.core import ParameterSource

from holon_actors.cli.options.configuration import option
from holon_actors.cli.options.durable import StoreSettings
from holon_actors.cli.options.params import DURATION
from holon_actors.typed_values.setting_checks import require_posix

if TYPE_CHECKING:
    from holon_actors.cli.options.dashboard import DashboardOptions


F = TypeVar("F", bound=Callable[..., Any])

_WATCHDOG_S = 30.0
_WATCHDOG_MIN_S = 2.0  # long enough for a few heartbeats


def process_options(*, processes: str, watchdog_default: str, reload: str) -> Callable[[F], F]:
    """Add the three options. The arguments are for their help."""
    count = option("--processes", type=click.IntRange(1), metavar="N", help=processes)
    watchdog = option(
        "--watchdog-timeout",
        type=DURATION,
        help="With --processes, replace a process whose event loop is blocked for this long.  "
        f"[default: {watchdog_default}]",
    )
    reloading = click.option("--reload/--no-reload", help=reload, default=False)
    return lambda function: count(watchdog(reloading(function)))


def watchdog_s_of(
    given_s: float | None, processes: int | None, call_timeout_s: float | None = None
) -> float:
    """Return for how long a process may be blocked: by default, at least as long as a call may
    take. Raises UsageError, and `ConfigError` on a system that cannot watch processes.
    """
    if processes is not None:
        require_posix("running with --processes or --max-tasks")
    source = click.get_current_context().get_parameter_source("watchdog_timeout")
    if processes is None and source is ParameterSource.COMMANDLINE:
        raise click.UsageError("--watchdog-timeout needs --processes")
    if given_s is not None and given_s < _WATCHDOG_MIN_S:
        raise click.UsageError(f"--watchdog-timeout must be at least {_WATCHDOG_MIN_S:g}s")
    return given_s or max(_WATCHDOG_S, call_timeout_s or 0.0)


def check_shared_store(processes: int | None, store: StoreSettings | None) -> None:
    """Raise UsageError if several processes would each have a store of their own."""
    if processes is not None and store is not None and store["store"].endswith(":memory:"):
        raise click.UsageError("--processes cannot share a store in memory")


def run_reloading(
    target: str | None,
    packages: Sequence[str],
    check: Sequence[str],
    dashboard: DashboardOptions | None,
) -> None:
    """Run the current command with `--reload`. See `serve_again` for `check`."""
    from holon_actors.cli.servers import reloading  # noqa: PLC0415  # for development

    ctx = click.get_current_context()
    is_default = ctx.get_parameter_source("drain_timeout") is ParameterSource.DEFAULT
    reloading.serve_again(
        str(ctx.command.name),
        reloading.directories_of(target, packages),
        check,
        drain_s=None if is_default else ctx.params["drain_timeout"],
        dashboard=None if dashboard is None else dashboard.check(),
    )
