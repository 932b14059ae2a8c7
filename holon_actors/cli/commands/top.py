"""`holon top`: watch the actors of a running system."""

import asyncio
import sys
from dataclasses import asdict

import click

from holon_actors.actors.admin import ActorPage, ListActors
from holon_actors.cli.attach.connection import Attached
from holon_actors.cli.attach.options import access_options, sort_option, words_argument
from holon_actors.cli.attach.session import run_attached
from holon_actors.cli.attach.targets import Access, no_more, split_words
from holon_actors.cli.attach.views import table_cells
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.params import interval_option
from holon_actors.cli.output.table import table_text
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.errors import MissingExtra

SORTS = ("depth", "age", "busy", "processed", "restarts", "path")
ROWS = 40

_EPILOG = """
The interactive view requires the `viz` extra.

JSON of `top`: as for `holon ls`.
"""


@click.command(name="top", cls=DetailedCommand, epilog=_EPILOG)
@words_argument("[ENDPOINT] [PATH]")
@sort_option(SORTS, default="depth")
@interval_option
@click.option(
    "--count",
    type=click.IntRange(min=1),
    metavar="N",
    help="Print N tables instead of the interactive view.  [default: 1 without a terminal]",
)
@access_options
def command(
    words: tuple[str, ...],
    sort: str,
    interval: float,
    count: int | None,
    access: Access,
    as_json: bool,
) -> None:
    """Show a live table of actors, busiest first.

    Press d, a, b, p, r or n to sort, Enter to show an actor and its stack, and q to quit. Without a
    terminal, or with --json or --count, the command prints plain snapshots instead.
    """
    parsed = split_words(words)
    no_more(parsed)
    path = parsed.path or "/"
    is_interactive = count is None and not as_json and sys.stdout.isatty() and sys.stdin.isatty()
    if is_interactive:
        _need_textual()

    async def watch(system: Attached) -> None:
        if not is_interactive:
            await _print_snapshots(system, path, sort, interval, count or 1, as_json)
            return
        from holon_actors.cli.attach.top_app import TopApp  # noqa: PLC0415  # an optional dependency

        app = TopApp(system.ask, system.label, path=path, sort=sort, interval_s=interval)
        await app.run_async()

    run_attached(parsed, access, watch)


def _need_textual() -> None:
    try:
        import textual  # noqa: F401, PLC0415  # an optional dependency
    except ImportError as error:
        raise MissingExtra("viz", "holon top") from error


async def _print_snapshots(
    system: Attached, path: str, sort: str, interval_s: float, count: int, as_json: bool
) -> None:
    for remaining in range(count, 0, -1):
        page: ActorPage = await system.ask(ListActors(path, sort, 0, ROWS))
        if as_json:
            click.echo(json_line([asdict(row) for row in page.rows]))
        else:
            click.echo(table_text(table_cells(page.rows), of="actors"))
        sys.stdout.flush()
        if remaining > 1:
            await asyncio.sleep(interval_s)
