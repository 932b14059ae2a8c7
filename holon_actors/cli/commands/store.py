"""`holon store`: copy a whole store to another one, or print the SQL that creates a store."""

from __future__ import annotations

from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

import click

from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.options.params import debug_option, duration_option, json_option
from holon_actors.cli.options.verbs import Verb, VerbCommand, parse_verb
from holon_actors.cli.output.progress import progress_bar
from holon_actors.cli.output.terminal_text import json_line, visible
from holon_actors.errors import ConfigError, HolonError

if TYPE_CHECKING:
    from holon_actors.durable.admin import CopyReport
    from holon_actors.storage.copy_support import CopyableStore


_VERBS = {
    "copy": Verb(
        "SOURCE TARGET",
        hint="the other verb is schema",
        example="jobs.db postgresql:///shop",
        unused=("schema",),
    ),
    "schema": Verb(
        "[FILE]",
        ("are_new",),
        example="--schema holon",
        unused=("restart", "omit_constraints", "timeout"),
    ),
}
_HOW_TO_CONTINUE = (
    "The target is an incomplete copy, which Holon does not open: run this command again with"
    " --restart"
)
_OMITTED_TABLES = (
    "note: the copy has no SQL tables. A host fills those of columns= again. Copy your own tables,"
    " of tables=, before you start one."
)

_EPILOG = """
For `copy`: if an engine on another machine has crashed, wait until its lease has expired. For
PostgreSQL, create the database, and use the role that is to own the tables. Put the password into
PGPASSWORD, because other users can see a command line.

`copy` needs little memory, whatever the size of the store. Timers keep their due times, so the
clocks of both stores have to agree. Afterwards, start the engines and clients with the new address.
Never start an engine on the source again, or jobs run twice.

`copy` exits with 2 if the target is not empty, or if the source has a running engine. It exits with
1 if a process writes to either store during the copy. No engine can open an incomplete copy. After
a failure, copy again with --restart, which deletes an incomplete copy but never a complete store.

`copy` omits the SQL tables of stored actors, which the first host of the target fills again. If one
has a constraint, a unique index, a trigger or a policy, `copy` prints their SQL and exits with 2.
Then copy with --omit-constraints, and create them in the target. It also omits your own tables, of
`tables=`, so copy those yourself.

With a FILE, `schema` names tables and columns `holon_filling_...`, and the hosts fill and rename
them. That is right for any class. --new gives them their final names, which later migrations can
use at once. Hosts refuse such a table if its class already has keys or hosts.

JSON of `store copy`: `source`, `target`, `rows`, `bytes`.

JSON of `store schema`: `sql`.
"""


@click.command(
    name="store",
    cls=VerbCommand,
    verbs=_VERBS,
    epilog=_EPILOG,
)
@click.argument("words", nargs=-1, metavar="copy SOURCE TARGET")
@click.option("--schema", metavar="NAME", help="The PostgreSQL schema, for `store schema`.")
@click.option("--new", "are_new", is_flag=True, help="The classes of FILE have never run.")
@click.option("--restart", is_flag=True, help="Replace an incomplete copy in TARGET.")
@click.option("--omit-constraints", is_flag=True, help="Copy although SQL tables have constraints.")
@duration_option("--timeout", "30s", "Exit with 4 if a store keeps failing for this long.")
@json_option
@debug_option
def command(
    words: tuple[str, ...],
    schema: str | None,
    are_new: bool,
    restart: bool,
    omit_constraints: bool,
    timeout: float,
    as_json: bool,
) -> None:
    """Copy a store, or print the SQL that creates one.

    \b
    copy SOURCE TARGET  Copy jobs, stored actors and schedules to an empty store, and verify them.
    schema [FILE]       Print the SQL that creates a store in PostgreSQL, or the tables of FILE.

    For `copy`, each store is the path of a SQLite file, or postgresql://... Stop all engines, hosts
    and clients of SOURCE first. It stays unchanged. Its list of hosts is not copied.

    `schema` needs no server. Without --schema, the SQL follows the search path. The SQL for a store
    adds only what that lacks. That for a FILE creates the tables of its classes with `columns=`.
    """
    verb, rest = parse_verb("store", _VERBS, words)
    if verb == "schema":
        from holon_actors.storage.postgres_script import creation_script  # noqa: PLC0415  # keeps startup fast

        if rest:
            sql = _make_table_script(rest[0], schema, are_new=are_new)
        elif are_new:
            raise click.UsageError("--new needs a FILE")
        else:
            sql = creation_script(schema)
        if as_json:
            click.echo(json_line({"sql": sql}))
        else:
            click.echo(sql.rstrip())
        return
    if schema is not None:
        raise click.UsageError("--schema is for `holon store schema`: add ?schema=NAME to the URL")
    source_address, target_address = rest
    with ExitStack() as stack:
        source = stack.enter_context(closing(_store_at(source_address, "SOURCE")))
        target = stack.enter_context(closing(_store_at(target_address, "TARGET")))
        report = _copy(source, target, timeout, restart=restart, omit_constraints=omit_constraints)
    text = (
        f"copied and verified {report.rows:,} rows ({report.bytes / 1e6:,.1f} MB)"
        f" from {report.source} to {report.target}"
    )
    if as_json:
        click.echo(json_line(report))
    else:
        click.echo(visible(text))


def _make_table_script(file: str, schema: str | None, *, are_new: bool) -> str:
    # Imported here to keep startup fast.
    from holon_actors.cli.servers.served_flows import loaded_stored_actors  # noqa: PLC0415
    from holon_actors.stored.sql.commands import list_tables, make_script  # noqa: PLC0415
    from holon_actors.stored.states.class_codecs import make_codec  # noqa: PLC0415

    tables = list_tables(map(make_codec, loaded_stored_actors(file)))
    if not tables:
        raise click.UsageError("FILE has no stored actor with columns=")
    return make_script(tables, schema, are_new=are_new)


def _store_at(address: str, role: str) -> CopyableStore:
    from holon_actors.storage.addresses import store_at  # noqa: PLC0415  # keeps startup fast
    from holon_actors.storage.copy_support import CopyableStore  # noqa: PLC0415

    is_target = role == "TARGET"
    try:
        store = store_at(address, create=is_target, is_copy_target=is_target)
    except ConfigError as error:
        raise click.UsageError(f"{role}: {error}") from None
    if not isinstance(store, CopyableStore):
        raise click.UsageError(f"{role}: no other process can use a store in memory")
    return store


def _copy(
    source: CopyableStore,
    target: CopyableStore,
    timeout_s: float,
    *,
    restart: bool,
    omit_constraints: bool,
) -> CopyReport:
    from holon_actors.durable.admin import StoreCopy  # noqa: PLC0415  # keeps startup fast

    # `run` puts the copy here, so that an error can say whether the target was left incomplete.
    started: list[StoreCopy] = []

    async def run() -> CopyReport:
        with progress_bar("store copy") as bar:

            def show(phase: str, done: int, total: int) -> None:
                bar.report({"done": done, "total": total, "message": phase})

            copy = StoreCopy(
                source,
                target,
                timeout_s=timeout_s,
                restart=restart,
                omit_constraints=omit_constraints,
                on_progress=show,
            )
            started.append(copy)
            return await copy.run()

    try:
        report = run_interruptible(run(), "")
    except HolonError as error:
        if started and started[0].is_incomplete:
            error.args = (f"{error}. {_HOW_TO_CONTINUE}",)
        raise
    if started[0].omits_tables:
        click.echo(_OMITTED_TABLES, err=True)
    return report
