"""`holon ls`: list the actors directly below a path, or the systems on this machine."""

import asyncio
from dataclasses import asdict, replace
from typing import Any

import click

from holon_actors.actors import admin
from holon_actors.actors.runtime_folder import systems_elsewhere
from holon_actors.cli.attach.connection import attached, check_complete
from holon_actors.cli.attach.options import access_options, words_argument
from holon_actors.cli.attach.session import ask_attached
from holon_actors.cli.attach.targets import Access, AttachTarget, no_more, split_words
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.output.table import table_text
from holon_actors.cli.output.terminal_text import json_line, visible
from holon_actors.errors import HolonError

TOP = "/user"
LIMIT = 10_000
VERSION_S = 2.0  # the longest wait for a version: a frozen system must not hold up the list

_EPILOG = """
A trailing slash marks an actor with children.

Each local system has a socket in `$XDG_RUNTIME_DIR/holon`, or in `holon-<uid>` in the temporary
directory. `holon ls --systems` lists the systems, and removes the files that killed processes left
there. It shows the Holon version of each system that responds within 2 seconds.

JSON of `ls`, `tree`, `ps`, `top`: a list of actors with `path`, `kind`, `state`, `mailbox_depth`,
`processed`, `restarts`, `current_message`, `current_age`, `oldest_age`, `children`, and `node`: the
host of an actor with `dispatcher=Remote(...)`, or null. Without a host its state is "waiting".
`node_name` is the name of that host. `moves` is the number of those restarts that a deploy or a
rebalancing has caused. Tables leave them out of the restarts. `calls` is the number of running
calls of methods with `concurrent=`.

JSON of `ls --systems`: a list of systems with `name`, `pid`, `endpoint`, `socket`, `version`.
"""


@click.command(name="ls", cls=DetailedCommand, epilog=_EPILOG)
@words_argument("[ENDPOINT] [PATH]")
@click.option(
    "--systems", is_flag=True, help="List the systems running on this machine instead of actors."
)
@access_options
def command(words: tuple[str, ...], systems: bool, access: Access, as_json: bool) -> None:
    """List actors, or the systems on this machine.

    Lists the actors directly below PATH (default: /user). ENDPOINT is tcp://host:port, ipc://path
    or the name of a local system. It is optional if only one local system is running.
    """
    parsed = split_words(words)
    no_more(parsed)
    if systems:
        rows = run_interruptible(_systems(access))
        if as_json:
            click.echo(json_line(rows))
        else:
            click.echo(table_text(rows, of="systems"))
        return

    path = parsed.path or TOP
    # The roots are not actors, so their level 0 already has the top-level actors. For any other
    # path, level 0 is the actor itself.
    levels = 0 if path.strip("/") in ("", "user", "system") else 1
    page = ask_attached(parsed, access, admin.ListActors(path, "path", 0, LIMIT, levels))
    _show(page, path, as_json)
    check_complete(page, "holon tree --limit shows more")


def _show(page: admin.ActorPage, path: str, as_json: bool) -> None:
    rows = [row for row in page.rows if row.path != path.rstrip("/")]
    if as_json:
        click.echo(json_line([asdict(row) for row in rows]))
        return
    for row in rows:
        click.echo(visible(f"{row.path}/" if row.children else row.path))


async def _systems(access: Access) -> list[dict[str, Any]]:
    short_access = replace(access, timeout_s=min(access.timeout_s, VERSION_S))
    systems = [*admin.local_systems(), *systems_elsewhere()]
    versions = await asyncio.gather(*(_version_of(system, short_access) for system in systems))
    return [
        asdict(system) | {"version": version}
        for system, version in zip(systems, versions, strict=True)
    ]


async def _version_of(local: admin.LocalSystem, access: Access) -> str | None:
    """Return the version of Holon that a system runs, or None if it does not respond."""
    try:
        async with attached(AttachTarget(label=local.name, local=local), access) as system:
            identity: admin.Identity = await system.ask(admin.GetIdentity())
    except HolonError:
        return None
    return identity.version
