"""The entry point: finds the command, runs it, and exits with the right exit code.

Rules: only click and this package's light modules are imported at the top; a command's module is
imported when its name is on the command line; every error ends in `HolonGroup.main`, which reports
it once and exits.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn, cast

import click

from holon_actors.cli.exits import ExitCode
from holon_actors.cli.settings import Settings

__all__ = ["cli", "main"]

COMMANDS = {
    "run": "Run a flow on the actor engine and print its result.",
    "inspect": "Show the flows of a file: signature, schemas, graph. Runs none of them.",
    "visualize": "Draw a flow's graph as DOT, Mermaid, JSON or SVG.",
    "test": "Run a flow against a file of test cases.",
    "debug": "Run a flow node by node, with breakpoints.",
    "bench": "Measure this installation: tell, ask, spawn, engine.",
    "serve": "Serve every flow of FILE, until SIGTERM or Ctrl-C.",
    "node": "Serve every flow of FILE to the mesh, until SIGTERM or Ctrl-C.",
    "call": "Call SERVICE and print the result, or the items of a generator as they come.",
    "mesh": "Show the services of a mesh: endpoints, health, breakers and latencies.",
    "consume": "Run the flow of FILE on a Kafka topic or a Redis stream.",
    "dlq": "List the dead letters of a group; show them, give them back to it, or drop them.",
    "worker": "Run the tasks of coordinators, until SIGTERM or Ctrl-C.",
    "coordinator": "Take jobs and spread their tasks over workers, until SIGTERM or Ctrl-C.",
    "cluster": "Run a coordinator and workers on this machine, in the background.",
    "submit": "Hand a flow and its input to a coordinator, and print the id of the job.",
    "jobs": "List the jobs of a coordinator; show, wait for or cancel one of them.",
    "attach": "Open a prompt at a running system, or run one COMMAND there.",
    "ls": "List the actors below PATH (/user) of a running system.",
    "tree": "Draw the actors of a running system as a tree.",
    "ps": "Show the actors of a running system: mailboxes, ages, what each is at.",
    "top": "Watch the actors of a running system, the busiest first.",
    "dashboard": "Serve a page that shows a running system live, until SIGTERM or Ctrl-C.",
    "tell": "Send a message to an actor of a running system.",
    "ask": "Ask an actor of a running system, and print its answer.",
    "stop": "End an actor of a running system, and wait until it has ended.",
    "trace": "Follow the messages of the actors at and below PATH (/user), live.",
    "dump": "Write one file with all that a bug report needs.",
    "raft": "Look at the Raft groups of a running system, and change who takes part.",
    "keygen": "Make the keys of a node for encrypted links.",
    "doctor": "Check what is installed and what works here.",
}

COMPLETION_VARIABLE = "_HOLON_COMPLETE"


class HolonGroup(click.Group):
    """A command group that imports a command's module when the command is used."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(
        self,
        ctx: click.Context,
        cmd_name: str,
    ) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        module = import_module(f"holon_actors.cli.commands.{cmd_name}")
        return cast("click.Command", module.command)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        if name not in COMMANDS and not name.startswith("-"):
            raise click.UsageError(f"no command {name!r}{_suggestion(name)}", ctx)
        return super().resolve_command(ctx, args)

    def format_commands(
        self,
        ctx: click.Context,
        formatter: click.HelpFormatter,
    ) -> None:
        # The base class would import every command to get its help line.
        with formatter.section("Commands"):
            formatter.write_dl(list(COMMANDS.items()))

    def main(
        self,
        args: Sequence[str] | None = None,
        prog_name: str | None = None,
        complete_var: str | None = None,
        standalone_mode: bool = True,
        **extra: Any,
    ) -> NoReturn:
        """Run a command line and exit with its exit code, whatever `standalone_mode` is."""
        name = prog_name or "holon"
        variable = complete_var or COMPLETION_VARIABLE
        if instruction := os.environ.get(variable):
            sys.exit(self._complete(name, variable, instruction))

        arguments = list(sys.argv[1:] if args is None else args)
        code = self._exit_code(arguments, name, extra)
        _final_flush()
        sys.exit(int(code))

    def _complete(self, name: str, variable: str, instruction: str) -> int:
        from click.shell_completion import shell_complete  # noqa: PLC0415 - rarely needed

        return shell_complete(self, {}, name, variable, instruction)

    def _exit_code(self, args: list[str], name: str, extra: dict[str, Any]) -> int:
        settings = Settings()
        try:
            with self.make_context(name, args, obj=settings, **extra) as ctx:
                self.invoke(ctx)
            sys.stdout.flush()
        except click.exceptions.Exit as exit_request:
            return exit_request.exit_code
        except BrokenPipeError:
            return ExitCode.OK  # the reader of our output has closed the pipe
        except BaseException as error:  # noqa: BLE001 - every error is reported here
            from holon_actors.cli.output.reporting import report  # noqa: PLC0415 - rarely needed

            return report(error, settings)

        return ExitCode.OK


def _suggestion(name: str) -> str:
    from difflib import get_close_matches  # noqa: PLC0415 - rarely needed

    close = get_close_matches(name, COMMANDS, n=1)
    return f"; did you mean {close[0]!r}?" if close else ""


def _final_flush() -> None:
    """Flush stdout, or replace it if that fails: the interpreter would flush it again on exit, and
    print an error.
    """
    try:
        sys.stdout.flush()
    except OSError:
        nowhere = os.open(os.devnull, os.O_WRONLY)
        os.dup2(nowhere, sys.stdout.fileno())
        os.close(nowhere)


def _show_version(ctx: click.Context, _parameter: click.Parameter, wanted: bool) -> None:
    if wanted and not ctx.resilient_parsing:
        from importlib.metadata import version  # noqa: PLC0415 - rarely needed

        click.echo(f"holon {version('holon-actors')}")
        ctx.exit()


@click.group(
    cls=HolonGroup,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    invoke_without_command=True,
)
@click.option(
    "--version",
    is_flag=True,
    expose_value=False,
    is_eager=True,
    callback=_show_version,
    help="Show the version and leave.",
)
@click.pass_context
def cli(ctx: click.Context) -> None:
    """Holon runs flows on supervised actors.

    Exit codes: 0 ok, 1 the flow or a test failed, 2 usage or input that does not fit, 3 file or
    flow not found, not loadable or ambiguous, 4 unreachable, 124 timeout, 130 interrupted.
    """
    if ctx.invoked_subcommand is None:
        click.echo(ctx.get_help(), err=True)
        ctx.exit(ExitCode.USAGE)


def _end_on_term() -> None:
    """Make SIGTERM end this process at once.

    The kernel drops the signal for process 1 of a container unless there is a handler for it, as
    `run_interruptible` has. Without this one, `holon` would go on importing a flow file and run it.
    """
    import signal  # noqa: PLC0415 - only for process 1

    signal.signal(signal.SIGTERM, lambda number, _frame: os._exit(128 + number))


def main() -> NoReturn:
    """Run the `holon` script."""
    if os.getpid() == 1:
        _end_on_term()
    for name in ("stdout", "stderr"):
        if getattr(sys, name) is None:  # closed by the caller: output is dropped
            setattr(sys, name, Path(os.devnull).open("w"))  # noqa: SIM115 - open until the process ends
    cli.main()
