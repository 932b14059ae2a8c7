"""`holon stop`: stop an actor of a running system."""

import click

from holon_actors.actors.admin import StopActor
from holon_actors.cli.attach.options import access_options, words_argument
from holon_actors.cli.attach.session import TRANSIT_S, ask_attached, confirmed, yes_option
from holon_actors.cli.attach.targets import Access, actor_in
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.output.terminal_text import json_line


@click.command(name="stop", cls=DetailedCommand, epilog="JSON of `stop`: `stopped`, with the path.")
@words_argument("[ENDPOINT] PATH")
@click.option(
    "--kill", is_flag=True, help="Cancel the actor's current message instead of waiting for it."
)
@yes_option
@access_options
def command(words: tuple[str, ...], kill: bool, yes: bool, access: Access, as_json: bool) -> None:
    """Stop an actor and wait until it has stopped.

    The actor finishes its current message first. Unread messages become dead letters. If you omit
    ENDPOINT, the command prints the system that it found to stderr, and asks for confirmation on a
    terminal.
    """
    parsed, path = actor_in(words)
    parsed = confirmed(parsed, f"stop {path}", yes=yes, as_json=as_json)
    request = StopActor(path, kill, access.timeout_s)
    ask_attached(parsed, access, request, access.timeout_s + TRANSIT_S)
    if as_json:
        click.echo(json_line({"stopped": path}))
