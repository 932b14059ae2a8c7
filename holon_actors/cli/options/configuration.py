"""Lets options come from the environment or from a configuration file.

The command line is the *strongest* source, then the environment, then the file of `--config`, which
has a table for each command. Commands that run a server declare their options with `option`.
"""

import os
from collections.abc import Callable
from typing import Any, TypeVar

import click

from holon_actors.cli.command_list import COMMANDS
from holon_actors.cli.errors import InputRejected

F = TypeVar("F", bound=Callable[..., Any])

# The environment variable of each option. They are listed by hand, so that none clashes with those
# that Kubernetes sets: for a service called "holon-node", it sets HOLON_NODE_PORT and other names
# with _PORT_ or _SERVICE_HOST. That is why `--port` has no variable, and HOLON_BIND has the whole
# endpoint.
VARIABLES = {
    "--advertise": "HOLON_ADVERTISE",
    "--authorized": "HOLON_AUTHORIZED",
    "--bind": "HOLON_BIND",
    "--concurrency": "HOLON_CONCURRENCY",
    "--config": "HOLON_CONFIG",
    "--data-dir": "HOLON_DATA_DIR",
    "--discovery": "HOLON_DISCOVERY",
    "--discovery-ca": "HOLON_DISCOVERY_CA",
    "--discovery-cert": "HOLON_DISCOVERY_CERT",
    "--discovery-key": "HOLON_DISCOVERY_KEY",
    "--discovery-token-file": "HOLON_DISCOVERY_TOKEN_FILE",
    "--drain-delay": "HOLON_DRAIN_DELAY",
    "--drain-timeout": "HOLON_DRAIN_TIMEOUT",
    "--health": "HOLON_HEALTH",
    "--heartbeat": "HOLON_HEARTBEAT",
    "--idempotency-store": "HOLON_IDEMPOTENCY_STORE",
    "--instance": "HOLON_INSTANCE",
    "--isolation": "HOLON_ISOLATION",
    "--join": "HOLON_JOIN",
    "--kafka": "HOLON_KAFKA_BOOTSTRAP",
    "--kafka-client": "HOLON_KAFKA_CLIENT",
    "--label": "HOLON_LABELS",
    "--lease": "HOLON_LEASE",
    "--log-format": "HOLON_LOG_FORMAT",
    "--log-level": "HOLON_LOG_LEVEL",
    "--max-concurrency": "HOLON_MAX_CONCURRENCY",
    "--max-tasks": "HOLON_MAX_TASKS",
    "--members": "HOLON_MEMBERS",
    "--name": "HOLON_NAME",
    "--processes": "HOLON_PROCESSES",
    "--redis": "HOLON_REDIS_URL",
    "--retention": "HOLON_RETENTION",
    "--failed-retention": "HOLON_FAILED_RETENTION",
    "--security": "HOLON_SECURITY",
    "--store": "HOLON_STORE",
    "--tokens": "HOLON_TOKENS",
    "--wait-for-workers": "HOLON_WAIT_FOR_WORKERS",
    "--watchdog-timeout": "HOLON_WATCHDOG_TIMEOUT",
    "--workers": "HOLON_WORKERS",
}
# These values may contain a password, so each can also come from a file. For example,
# HOLON_STORE_FILE names the file with the value of HOLON_STORE.
SECRETS = frozenset({"--redis", "--tokens", "--discovery", "--idempotency-store", "--store"})

_SIZE_MAX = 1_000_000  # bytes of a configuration file or a file with a secret


def option(flag: str, *names: str, **settings: Any) -> Callable[[F], F]:
    """Add an option, as `click.option` does, that may also stand in the environment. `envvar`
    replaces the usual variable of a flag that means something else in this command.
    """
    variable = settings.pop("envvar", VARIABLES.get(flag))
    has_variable = variable is not None
    return click.option(
        flag, *names, cls=_Option, envvar=variable, show_envvar=has_variable, **settings
    )


class _Option(click.Option):
    """An option that, if it is one of `SECRETS`, can also get its value from a file."""

    def resolve_envvar_value(self, ctx: click.Context) -> str | None:
        value = super().resolve_envvar_value(ctx)
        if SECRETS.isdisjoint(self.opts):
            return value
        variable = f"{self.envvar}_FILE"
        path = os.environ.get(variable)
        if not path:
            is_empty = value is None and os.environ.get(str(self.envvar)) == ""
            # click treats an empty variable as unset, and a server without tokens is open to
            # everybody. So an empty HOLON_TOKENS is passed on, to be rejected later.
            return "" if is_empty and "--tokens" in self.opts else value
        if value is not None:
            raise click.UsageError(f"set either {self.envvar} or {variable}, not both", ctx)
        from holon_actors.cli.formats import text_of  # noqa: PLC0415  # rarely needed
        from holon_actors.cli.input.documents import read_bytes  # noqa: PLC0415  # rarely needed

        return text_of(read_bytes(path, variable, _SIZE_MAX), variable, _SIZE_MAX).strip()


def config_option[F: Callable[..., Any]](function: F) -> F:
    """Add `--config`, a TOML file with options."""
    return option(
        "--config",
        is_eager=True,
        expose_value=False,
        callback=_read_config,
        metavar="FILE",
        help="Read options from this TOML file, which has one table per command.",
    )(function)


def strongest(ctx: click.Context, *names: str) -> list[str]:
    """Return the parameters from the strongest source, for parameters that exclude each other. The
    command line comes before the environment, and the environment before the file.
    """
    source = click.core.ParameterSource
    for origin in (source.COMMANDLINE, source.ENVIRONMENT, source.DEFAULT_MAP):
        from_origin = [name for name in names if ctx.get_parameter_source(name) is origin]
        if from_origin:
            return from_origin
    return []


def _read_config(ctx: click.Context, _parameter: click.Parameter, path: str | None) -> None:
    """Make the values of a file the defaults of the parameters."""
    if path is None:
        return
    from holon_actors.cli.input.documents import read_file  # noqa: PLC0415  # rarely needed

    document = read_file(path, "the configuration", _SIZE_MAX, form="toml")
    where = f"the configuration {path!r}"
    tables = document.value
    for name, table in tables.items():
        if name not in COMMANDS:
            raise InputRejected(
                where, f"{name!r} is not a command; name each table after a command"
            )
        if not isinstance(table, dict):
            raise InputRejected(where, f"{name!r} is not a table: write [{name}]")

    command = ctx.info_name or ""
    parameters = {_key_of(parameter): parameter for parameter in ctx.command.params}
    values = {}
    for key, value in tables.get(command, {}).items():
        parameter = parameters.get(key.replace("_", "-"))
        if parameter is None or key == "config":
            raise InputRejected(where, f"[{command}] has an unknown option {key!r}")
        if isinstance(value, dict):
            raise InputRejected(where, f"[{command}] has a table for {key!r}, which takes a value")
        if isinstance(value, list) and not parameter.multiple:
            value = ",".join(map(str, value))
        elif parameter.multiple and not isinstance(value, list):
            value = [value]
        values[parameter.name] = value
    ctx.default_map = {**(ctx.default_map or {}), **values}


def _key_of(parameter: click.Parameter) -> str:
    """Return what a parameter is called in the file: its flag, or FILE as `file`."""
    if isinstance(parameter, click.Option):
        return max(parameter.opts, key=len).lstrip("-")
    metavar = str(parameter.metavar or parameter.name).strip("[]")
    return metavar.partition("[")[0].partition(":")[0].lower()
