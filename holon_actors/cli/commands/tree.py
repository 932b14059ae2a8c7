"""`holon tree`: the actors of a running system as a tree."""

from dataclasses import asdict, replace

import click

from holon_actors.actors.admin import ActorPage, ListActors
from holon_actors.cli.attach.connection import check_complete
from holon_actors.cli.attach.options import access_options, is_chosen, limit_option, words_argument
from holon_actors.cli.attach.session import ask_attached
from holon_actors.cli.attach.targets import Access, no_more, split_words
from holon_actors.cli.attach.views import drop_most_keyed, tree_text
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.terminal_text import json_line


@click.command(name="tree", cls=DetailedCommand, epilog="JSON of `tree`: as for `holon ls`.")
@words_argument("[ENDPOINT] [PATH]")
@click.option("--levels", type=click.IntRange(min=0), metavar="N", help="Descend at most N levels.")
@limit_option
@access_options
def command(
    words: tuple[str, ...], levels: int | None, limit: int, access: Access, as_json: bool
) -> None:
    """Show the supervision tree.

    The tree starts at PATH. ENDPOINT is tcp://host:port, ipc://path or the name of a local system.
    It is optional if only one local system is running.

    Of the keyed actors, it shows only the first ten of each name, unless you pass --limit or
    --json, or their parent as PATH.
    """
    parsed = split_words(words)
    no_more(parsed)
    is_limit_chosen = is_chosen("limit")
    starts_at_root = (parsed.path or "").strip("/") in ("", "user")
    request = ListActors(parsed.path or "/", "path", 0, limit, levels)
    page: ActorPage = ask_attached(parsed, access, request)
    if starts_at_root and not (is_limit_chosen or as_json):
        page = _shorten_keyed(page)
    if as_json:
        click.echo(json_line([asdict(row) for row in page.rows]))
    else:
        click.echo(tree_text(page.rows))
    check_complete(page, "--limit shows more", is_limit_chosen=is_limit_chosen)


def _shorten_keyed(page: ActorPage) -> ActorPage:
    """Return a page without most of its keyed actors, which then do not count as missing."""
    rows = drop_most_keyed(page.rows)
    if rows is None:
        return page
    if page.total > len(rows):
        note(f"{page.total - len(rows)} more keyed actors are not shown; --limit shows more")
    return replace(page, rows=rows, total=len(rows))
