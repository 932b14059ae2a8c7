"""A command that has commands of its own."""

from __future__ import annotations

import click

from holon_actors.cli.errors import CommandMissing

__all__ = ["CommandGroup"]


class CommandGroup(click.Group):
    """A group whose help is an error if no command is given."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        # Versions of click before 8.2 print the help to stdout, as if all were well.
        if not args and not ctx.resilient_parsing:
            raise CommandMissing(ctx.get_help(), ctx)
        return super().parse_args(ctx, args)
