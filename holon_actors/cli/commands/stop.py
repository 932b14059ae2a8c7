"""`holon stop`: stop an actor of a running system."""

from __future__ import annotations

import click

from holon_actors.actors.admin import StopActor
from holon_actors.cli.attach.confirmation import confirmed, yes_option
from holon_actors.cli.attach.connection import Access, Attached
from holon_actors.cli.attach.options import access_options, words_argument
from holon_actors.cli.attach.session import run_attached
from holon_actors.cli.attach.targets import no_more, split_words
from holon_actors.typed_values.to_json import dump_json

__all__ = ["command"]

TRANSIT_S = 2.0


@click.command(name="stop")
@words_argument("[ENDPOINT] PATH")
@click.option("--kill", is_flag=True, help="Cancel its current message.")
@yes_option
@access_options
def command(
    words: tuple[str, ...],
    kill: bool,
    yes: bool,
    access: Access,
    as_json: bool,
) -> None:
    """End an actor of a running system, and wait until it has ended.

    The actor finishes its current message first. Unread messages become dead letters. Without
    ENDPOINT, the system that was found is named on stderr, and on a terminal you are asked first.
    """
    given = split_words(words)
    path = given.path
    if path is None:
        raise click.UsageError("give the PATH of an actor, such as /user/ada")
    no_more(given)
    given = confirmed(given, f"stop {path}", yes=yes, as_json=as_json)

    async def end(system: Attached) -> None:
        await system.ask(StopActor(path, kill, access.timeout_s), access.timeout_s + TRANSIT_S)

    run_attached(given, access, end)
    if as_json:
        click.echo(dump_json({"stopped": path}))
