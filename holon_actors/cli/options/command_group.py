"""The click classes of commands, and of groups of commands."""

import inspect

import click

from holon_actors.cli.errors import CommandMissing

# The key in click's `ctx.meta` for the arguments of a `WordsCommand`.
_ARGUMENTS = "holon.arguments"


class DetailedCommand(click.Command):
    """A command whose epilog has a heading, so that it does not read as more options."""

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if self.epilog:
            with formatter.section("Details"):
                formatter.write_text(inspect.cleandoc(self.epilog))


class WordsCommand(DetailedCommand):
    """A command whose help depends on its argument `words`, which click processes only later."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.meta[_ARGUMENTS] = tuple(args)
        return super().parse_args(ctx, args)

    def words_in(self, ctx: click.Context) -> tuple[str, ...]:
        """Return the words of the command line, without its options and their values."""
        values, _, _ = self.make_parser(ctx).parse_args(list(ctx.meta.get(_ARGUMENTS, ())))
        words = values.get("words")
        return words if isinstance(words, tuple) else ()


class CommandGroup(DetailedCommand, click.Group):
    """A group whose help is an error if no command is given."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        # Versions of click before 8.2 print the help to stdout, as if all were well.
        if not args and not ctx.resilient_parsing:
            raise CommandMissing(ctx.get_help(), ctx)
        return super().parse_args(ctx, args)


def example_text(arguments: str) -> str:
    """Return a paragraph of a help text with a command line, which click does not wrap."""
    return f"\b\nExample:\n  holon {arguments}"
