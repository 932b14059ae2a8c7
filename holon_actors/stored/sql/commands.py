"""What `holon store schema FILE` and `holon entities check` say about tables. They only read.

A class with `columns=` has a table with a row for each key. A host *fills* a new table or column
from the stored states. Until that is done, its name has the prefix `FILLING`. Afterwards a table
has the prefix `COMPLETE`, and a column has none. The tables in `tables=` are the user's own.
"""

from collections.abc import AsyncIterator, Iterable

from holon_transports.errors import CodecError

from holon_actors.errors import ConfigError
from holon_actors.persistence.connection import StoreConnection
from holon_actors.storage.postgres_script import checked_schema, define_column
from holon_actors.storage.sql_tables import (
    COMPLETE,
    FILLING,
    Alteration,
    NewColumn,
    SqlStore,
    quote,
)
from holon_actors.stored.sql.columns import Columns
from holon_actors.stored.sql.inspector import Inspector
from holon_actors.stored.sql.user_tables import UserTables
from holon_actors.stored.states.baseline import Baseline
from holon_actors.stored.states.codec import StateCodec


def list_tables(codecs: Iterable[StateCodec]) -> list[Columns]:
    """Return the columns of those classes that name any. Raises `ConfigError`."""
    tables: dict[str, Columns] = {}
    for codec in codecs:
        columns = Columns(codec, codec.cls._holon_columns)
        if not columns.declared:
            continue
        name = columns.table_name
        if name in tables:
            raise ConfigError(
                f"two classes have the table {COMPLETE}{name}: give one another name="
            )
        tables[name] = columns
    return list(tables.values())


def make_script(tables: Iterable[Columns], schema: str | None, *, are_new: bool) -> str:
    """Return the SQL that creates some tables in PostgreSQL. Raises `ConfigError`.

    `are_new` says that the classes have never run. With no states to fill them from, their tables
    and columns get the final names at once.
    """
    qualifier = "" if schema is None else f"{quote(checked_schema(schema))}."
    table_prefix = COMPLETE if are_new else FILLING
    column_prefix = "" if are_new else FILLING
    statements = []
    for table in tables:
        added = tuple(
            NewColumn(column_prefix + name, column.sql_type, column.default)
            for name, column in table.declared.items()
        )
        creation = Alteration(table_prefix + table.table_name, is_created=True, added=added)
        statements += creation.list_statements(qualifier, define_column)
    return "".join(f"{statement}\n" for statement in statements)


async def find_problems(
    connection: StoreConnection, codec: StateCodec
) -> AsyncIterator[tuple[str | None, str]]:
    """Yield each problem as a key and a text. Raises `ConfigError` for a wrong declaration.

    The key is None for a reason why a host would refuse the whole class. Any other key has a state
    that the columns cannot hold.
    """
    # This checks the declaration, which has to be right on a store without SQL too.
    user_tables = UserTables(codec.subject, codec.cls._holon_tables)
    if not isinstance(connection.store, SqlStore):
        return

    baseline = Baseline(codec)
    inspector = Inspector(connection, connection.store, codec, baseline)
    async with connection.time_limit():
        await baseline.read(connection)
        state_table = await inspector.look()
        user_table_problem = await user_tables.look(connection.store)
    if user_table_problem is not None:
        yield None, user_table_problem
    state_table_problem = await inspector.find_refusal(state_table)
    if state_table_problem is not None:
        yield None, state_table_problem

    columns = state_table.columns
    if not columns.usable:  # A host would write no column.
        return
    async for heads in inspector.read_pages(None):
        for row in await inspector.make_rows(heads, columns):
            if isinstance(row.error, CodecError):  # An unreadable state is no fault of the table.
                yield row.key, str(row.error)
