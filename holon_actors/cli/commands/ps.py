"""`holon ps`: show the actors of a running system, and what they are doing."""

from dataclasses import asdict
from typing import Any

import click

from holon_actors.actors.admin import ActorDetail, ActorPage, Inspect, ListActors, LoopBlocked
from holon_actors.cli.attach import options, views
from holon_actors.cli.attach.connection import Attached, check_complete
from holon_actors.cli.attach.session import run_attached, wait_for_system
from holon_actors.cli.attach.targets import Access, no_more, split_words
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.output.table import table_text
from holon_actors.cli.output.terminal_text import json_line, visible
from holon_actors.cli.output.writing import terminal_width

SORTS = ("path", "depth", "age", "busy", "processed", "restarts")

_EPILOG = """
For a waiting async handler, the stack is the chain of awaits, with the actor whose reply it waits
for. For a handler on a thread, it is the stack of that thread. The column CALLS appears while
calls of a method with `concurrent=` run. The stack is then that of the oldest call, unless another
handler runs.

If a handler blocks the event loop, a local system still serves its socket from a separate thread.
If the loop is unresponsive for half a second, `ps`, `tree` and `dump` show what that thread can
see, with the blocking actor first. Commands such as `tell` and `stop` are rejected, and are not
carried out later unless they had already started. Such a node does not respond to other machines at
all, so run the command on its machine.

Code that holds the GIL stops that thread too. Use `py-spy dump --pid PID`. From another machine, a
command fails after its timeout, and reports that the process runs, but is busy.

For an actor in its own process, `holon ps PATH` shows the stack of that process, even if C code is
blocking it, by sending SIGUSR2 to Python's `faulthandler` there. For a waiting async handler, it
shows only that the handler is waiting. If the process does not respond within a second, the command
reports its process ID.

JSON of `ps`: as for `holon ls`.

JSON of `ps PATH`: a list with that actor and those below it. That actor also has `address`,
`class_name`, `mailbox`, `dispatcher`, `supervision`, `stashed`, `timers`, `watchers`, `watching`,
`groups`, `last_failure`, `stack`, `pid`.
"""


@click.command(name="ps", cls=DetailedCommand, epilog=_EPILOG)
@options.words_argument("[ENDPOINT] [PATH]")
@options.sort_option(SORTS, default="path")
@options.limit_option
@click.option("--stack", "stacks", is_flag=True, help="Show the stack of each busy actor.")
@options.access_options
def command(
    words: tuple[str, ...], sort: str, limit: int, stacks: bool, access: Access, as_json: bool
) -> None:
    """Show each actor's state, mailbox and current message.

    With PATH, shows the details of that actor, including the stack of its current handler, and
    lists the actors below it. ENDPOINT is tcp://host:port, ipc://path or the name of a local
    system. It is optional if only one local system is running.
    """
    parsed = split_words(words)
    no_more(parsed)
    is_limit_chosen = options.is_chosen("limit")

    async def look(system: Attached) -> None:
        page: ActorPage = await system.ask(ListActors(parsed.path or "/", sort, 0, limit))
        blocked = system.blocked
        details = await _details(system, page, parsed.path, stacks)
        _show(system.label, page, details, blocked, parsed.path, as_json)
        check_complete(page, "--limit shows more", is_limit_chosen=is_limit_chosen)

    wait_for_system(parsed.endpoint, access)
    run_attached(parsed, access, look)


async def _details(
    system: Attached, page: ActorPage, path: str | None, stacks: bool
) -> list[ActorDetail]:
    """Return the details of the actor at `path`, and with `stacks` those of the busy actors."""
    paths = [row.path for row in page.rows if stacks and row.current_message is not None]
    if path is not None:
        named_path = path.rstrip("/")
        if any(row.path == named_path for row in page.rows):
            paths = [named_path, *(busy for busy in paths if busy != named_path)]
    return [await system.ask(Inspect(actor_path)) for actor_path in paths]


def _show(
    label: str,
    page: ActorPage,
    details: list[ActorDetail],
    blocked: LoopBlocked | None,
    path: str | None,
    as_json: bool,
) -> None:
    if as_json:
        click.echo(json_line(_data(page, details, blocked)))
        return
    if blocked is not None:
        click.echo(views.blocked_text(label, blocked))
    rows = page.rows
    for detail in details:
        if detail.row.path == (path or "").rstrip("/"):
            click.echo(views.detail_text(detail))
            rows = [row for row in rows if row.path != detail.row.path]
        elif detail.stack is not None:
            click.echo(visible(f"{detail.row.path} handling {detail.row.current_message}"))
            click.echo(views.stack_text(detail.stack))
    if rows or not details:
        click.echo(
            table_text(views.table_cells(rows), of="actors", width=terminal_width(), whole=["node"])
        )


def _data(
    page: ActorPage, details: list[ActorDetail], blocked: LoopBlocked | None
) -> list[dict[str, Any]]:
    """Return the actors as plain data, with the details that are known, and the stack of the actor
    that blocks the loop.
    """
    details_by_path = {detail.row.path: asdict(detail) for detail in details}
    data = []
    for row in page.rows:
        entry = asdict(row)
        extra = details_by_path.get(row.path)
        if extra is not None:
            entry |= {name: value for name, value in extra.items() if name != "row"}
        if blocked is not None and blocked.path == row.path:
            entry |= {"blocks_loop_s": blocked.seconds, "stack": asdict(blocked.stack)}
        data.append(entry)
    return data
