"""The simulated store of `sim.store(sql=True)`, which also has the SQL tables of stored actors.

It is a class of its own because a host that finds `query` on its store looks at the tables every
second. That would slow down the simulations that need none.
"""

from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Any, Self, override

from holon_actors.errors import HolonError, RowRefused
from holon_actors.storage.sql_tables import TableQueries, check_outcomes
from holon_actors.storage.sqlite_memory import MemoryTables
from holon_actors.storage.store import Write
from holon_actors.testing._loop.life import NODE
from holon_actors.testing.store import SimStore, name_node


class SimSqlStore(SimStore):
    """A `SqlStore`. Its own rows stay in `table`, and SQLite in memory has the SQL tables."""

    @cached_property
    def _tables(self) -> MemoryTables:
        return MemoryTables(self.table.get_stamp)

    @override
    def sql(self, statements: str, *parameters: object) -> list[tuple[Any, ...]]:
        return self._tables.run_sql(statements, parameters)

    @override
    async def commit(self, writes: Sequence[Write]) -> Sequence[bool]:
        batch = tuple(writes)
        node = name_node(NODE.get())
        self.commit_count += 1
        response = await self._call("commit", lambda: self._commit_with_tables(node, batch))
        return check_outcomes(_raise_error(response))

    async def query[T](self, run: Callable[[TableQueries], T]) -> T:
        """See `SqlStore`."""
        self.read_count += 1
        response: T | HolonError = await self._call("read", lambda: _catch_error(run, self._tables))
        return _raise_error(response)

    def branch(self) -> Self:
        """See `SqlStore`. No commit waits for another here."""
        return self

    def _commit_with_tables(
        self, node: str, writes: Sequence[Write]
    ) -> list[bool | RowRefused] | HolonError:
        holding = {index: write for index, write in enumerate(writes) if self.table.holds(write)}
        row_outcomes = _catch_error(self._tables.put_rows, list(holding.values()))
        if isinstance(row_outcomes, HolonError):
            return row_outcomes
        outcomes = dict(zip(holding, row_outcomes, strict=True))
        self._commit(node, [write for index, write in holding.items() if outcomes[index] is True])
        return [outcomes.get(index, False) for index in range(len(writes))]


def _catch_error[A, T](function: Callable[[A], T], argument: A) -> T | HolonError:
    """Return an error of the database in place of the result, so that it reaches the caller."""
    try:
        return function(argument)
    except HolonError as error:
        return error


def _raise_error[T](response: T | HolonError) -> T:
    if isinstance(response, HolonError):
        raise response
    return response
