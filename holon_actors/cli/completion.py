"""Lets the shell complete the names of files after `holon`.

A shell does that by itself, until a program installs its own completion. click's script then
completes files only for the parameters that ask for it. `click.Path` does, but it also checks the
value, which may be `FILE:FLOW` or the URL of a store.
"""

import click
from click.shell_completion import CompletionItem


class _StringOrFile(click.types.StringParamType):
    """A string that the shell completes as the name of a file."""

    def shell_complete(
        self, ctx: click.Context, param: click.Parameter, incomplete: str
    ) -> list[CompletionItem]:
        return [CompletionItem(incomplete, type="file")]


def complete_files(command: click.Command) -> None:
    """Offer files for each plain string among the parameters of a command and its subcommands."""
    for parameter in command.params:
        if parameter.type is click.STRING:
            parameter.type = _StringOrFile()
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            complete_files(subcommand)
