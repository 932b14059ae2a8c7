"""The arguments and options that commands share, and their types.

The runtime's own parsers read sizes and durations, so that "512MB" means the same on the command
line, in files and in Python. They are imported when such an option is used.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

import click

from holon_actors.cli.settings import Settings
from holon_actors.errors import ConfigError

if TYPE_CHECKING:
    IntType = click.ParamType[int]
    FloatType = click.ParamType[float]
    PairType = click.ParamType[tuple[str, int]]
else:  # older versions of click have no generic class
    IntType = FloatType = PairType = click.ParamType

# This repeats `formats.FORMATS`, so that `--help` need not import that package.
FORMATS = ("json", "jsonl", "csv", "yaml", "toml")
ISOLATIONS = ("auto", "inline", "loop", "thread", "process")

F = TypeVar("F", bound=Callable[..., Any])


class SizeType(IntType):
    """A size in bytes, from "512MB", "1GiB" or a plain number."""

    name = "size"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        from holon_actors.typed_values.units import parse_size  # noqa: PLC0415

        try:
            return parse_size(value)
        except ConfigError as error:
            self.fail(str(error), param, ctx)


class DurationType(FloatType):
    """A duration in seconds, from "5s", "250ms" or a plain number. Must be above zero."""

    name = "duration"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        from holon_actors.typed_values.units import parse_duration  # noqa: PLC0415

        try:
            seconds = parse_duration(value)
        except ConfigError as error:
            self.fail(str(error), param, ctx)

        if seconds <= 0:
            self.fail(f"{value!r} must be greater than zero", param, ctx)
        return seconds


class HostPortType(PairType):
    """Where to listen, from "8080" for a port of loopback, or "0.0.0.0:8080"."""

    name = "host_port"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[str, int]:
        if isinstance(value, tuple):  # click may convert a value twice
            return value
        host, colon, port = str(value).rpartition(":")
        host = host.removeprefix("[").removesuffix("]") if colon else "127.0.0.1"
        is_port = port.isascii() and port.isdigit() and int(port) < 65_536
        if not host or not is_port:
            self.fail(f"{value!r} is not a port from 0 to 65535 or HOST:PORT", param, ctx)
        return host, int(port)


SIZE = SizeType()
DURATION = DurationType()
HOST_PORT = HostPortType()


def duration_option(flag: str, default: str, text: str) -> Callable[[F], F]:
    """Add an option for a duration that has a default, with `text` as its help."""
    return click.option(flag, type=DURATION, default=default, show_default=True, help=text)


def _note_debug(ctx: click.Context, _parameter: click.Parameter, is_set: bool) -> None:
    ctx.ensure_object(Settings).debug |= is_set


def _note_json(ctx: click.Context, _parameter: click.Parameter, is_set: bool) -> bool:
    ctx.ensure_object(Settings).json |= is_set
    return is_set


debug_option = click.option(
    "--debug",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_note_debug,
    help="Show tracebacks.",
)

json_option = click.option(
    "--json",
    "as_json",
    is_flag=True,
    is_eager=True,
    callback=_note_json,
    help="Print JSON to stdout, and errors as JSON to stderr.",
)

timeout_option = click.option(
    "--timeout",
    type=DURATION,
    help='Exit with 124 after this long (such as "5s" or "250ms"). Loading a flow file is '
    "timed separately.",
)

interval_option = duration_option("--interval", "1s", "Refresh interval.")

input_format_option = click.option(
    "--input-format",
    type=click.Choice(FORMATS),
    help="Format of the input.  [default: from the file extension, otherwise json]",
)

flow_argument = click.argument("target", metavar="FILE[:FLOW]")


def add_options[F: Callable[..., Any]](options: Sequence[Callable[[Any], Any]], function: F) -> F:
    """Add options, which the help lists in this order."""
    for option in reversed(options):
        function = option(function)
    return function


def key_options[F: Callable[..., Any]](
    option: Callable[..., Callable[[F], F]], *, key: str, authorized: str, insecure: str
) -> Callable[[F], F]:
    """Add `--security`, `--authorized` and `--insecure`, with these help texts.

    `option` is `click.option`, or the one of `configuration` for options with variables.
    """
    options = (
        option("--security", "key", metavar="KEY", help=key),
        option("--authorized", metavar="DIR", help=authorized),
        option("--insecure", is_flag=True, help=insecure),
    )
    return lambda function: add_options(options, function)


def split_at_commas(text: str | None) -> list[str]:
    """Return the entries of a list with commas, without spaces around them and empty ones."""
    return [entry.strip() for entry in (text or "").split(",") if entry.strip()]


def input_option(text: str = "Input for the flow, as for `holon run`.") -> Callable[[F], F]:
    """Add `--input`, which may be given several times. Passed on as `sources`."""
    return click.option("--input", "sources", metavar="VALUE", multiple=True, help=text)


def max_input_option(subject: str, default: str = "64MB") -> Callable[[F], F]:
    """Add `--max-input`, passed on in bytes. `subject` is what the help says it limits."""
    return click.option(
        "--max-input",
        type=SIZE,
        default=default,
        show_default=True,
        help=f"Maximum size of the {subject}.",
    )


def plan_options[F: Callable[..., Any]](function: F) -> F:
    """Add the options for running flows, named like the fields of `RunOptions`."""
    options = (
        click.option(
            "--isolation",
            type=click.Choice(ISOLATIONS),
            help="Where to run the flow.  [default: the flow's own setting]",
        ),
        click.option(
            "--max-concurrency",
            type=click.IntRange(min=1),
            metavar="N",
            help="Maximum number of concurrent executions.",
        ),
        click.option(
            "--memory",
            type=SIZE,
            help='Memory limit (such as "512MB" or "1GiB"). Enforced with --isolation process.',
        ),
        click.option(
            "--cpu",
            type=click.FloatRange(min=0, max=1, min_open=True),
            metavar="SHARE",
            help="Start no new executions while CPU usage is above this fraction (such as 0.8).",
        ),
        click.option(
            "--retries",
            type=click.IntRange(min=0),
            default=0,
            show_default=True,
            metavar="N",
            help="Retry a failed flow up to N times.",
        ),
    )
    return add_options(options, function)
