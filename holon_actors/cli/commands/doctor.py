"""`holon doctor`: check what is installed, and what works on this machine."""

from dataclasses import asdict

import click

from holon_actors.cli.doctor_checks import Finding, run_checks
from holon_actors.cli.exits import ExitCode
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.params import debug_option, json_option
from holon_actors.cli.output.reporting import printable
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.cli.output.writing import data_only_stdout

MARKS = {"ok": "ok", "absent": "-", "broken": "BROKEN"}


@click.command(
    name="doctor",
    cls=DetailedCommand,
    epilog="JSON of `doctor`: `ok`, and `checks` with `name`, `status`, `detail`, `required`.",
)
@json_option
@debug_option
@click.pass_context
def command(ctx: click.Context, /, as_json: bool) -> None:
    """Check the installation and its optional packages.

    Imports every installed optional package, and starts a worker process and a process actor. Exits
    with 1 if a required component is broken.
    """
    with data_only_stdout():
        checks = list(run_checks())

    healthy = not any(check.fatal for check in checks)
    if as_json:
        click.echo(json_line({"ok": healthy, "checks": [asdict(check) for check in checks]}))
    else:
        _print(checks)
    ctx.exit(ExitCode.OK if healthy else ExitCode.FAILED)


def _print(checks: list[Finding]) -> None:
    width = max(len(check.name) for check in checks)
    for check in checks:
        click.echo(f"{MARKS[check.status]:<6} {check.name:<{width}}  {printable(check.detail)}")

    broken = [check.name for check in checks if check.fatal]
    if broken:
        click.echo(f"error: Holon does not work here: {', '.join(broken)} broken", err=True)
