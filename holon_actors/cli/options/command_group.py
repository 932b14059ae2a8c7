"""The click classes of commands, and of groups of commands."""

from __future__ import annotations

import inspect

import click

from holon_actors.cli.errors import CommandMissing


class DetailedCommand(click.Command):
    """A command whose epilog has a heading, so that it does not read as more options."""

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if self.epilog:
            with formatter.section("Details"):
                formatter.write_text(inspect.cleandoc(self.epilog))


class CommandGroup(DetailedCommand, click.Group):
    """A group whose help is an error if no command is given."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        # Versions of click before 8.2 print the help to stdout, as if all were well.
        if not args and not ctx.resilient_parsing:
            raise CommandMissing(ctx.get_help(), ctx)
        return super().parse_args(ctx, args)
