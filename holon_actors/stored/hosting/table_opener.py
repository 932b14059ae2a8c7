"""Finds out whether a name has SQL tables, and only then imports and starts its `TableKeeper`.

A class with `columns=` or `tables=` needs a keeper. So does a class without those if another
release has made a table for its name, as this host's writes have to update that table too. Such a
table has a *status*, which is a row in the store that lists the hosts that write the table.

A *registration* is the number under which the store lets a host write. A host that has lost its
registration gets a new one. Another release may have made a table meanwhile, so each registration
checks again.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from holon_actors.persistence.rows import keys
from holon_actors.storage.sql_tables import SqlStore, name_table
from holon_actors.stored.shared.hosted_name import HostedName
from holon_actors.stored.writes.key_services import KeyServices
from holon_actors.stored.writes.key_state import StoredKey

if TYPE_CHECKING:
    from holon_actors.stored.sql.keeper import TableKeeper

_BEFORE_REGISTRATION = 0  # No registration has this number, so the first one checks again.


class TableOpener:
    """Opens the tables of one name on one host. The constructor raises `ConfigError`."""

    def __init__(self, hosted: HostedName, services: KeyServices) -> None:
        self.keeper: TableKeeper | None = None  # This stays None for a name without tables.
        self._hosted = hosted
        self._services = services
        self._may_have_table = isinstance(hosted.connection.store, SqlStore)
        # The last registration for which the store had no table.
        self._tableless_registration: int | None = None
        cls = hosted.codec.cls
        if cls._holon_columns or cls._holon_tables:
            self._open_keeper()
        elif self._may_have_table:
            hosted.start_task(self._check_before_hosting())

    @property
    def is_checking(self) -> bool:
        """True until the first check has ended. Meanwhile the host must not ask for keys."""
        if self.keeper is None:
            return self._may_have_table and self._tableless_registration is None
        return not self.keeper.is_checked

    async def wait_for_entry(self, registration: int) -> None:
        """Wait until the name is known to have no table, or its status lists this registration.

        Only then may keys be loaded. Raises `ConfigError` if the class does not fit its tables.
        """
        is_known_tableless = self._tableless_registration == registration
        if self.keeper is None and self._may_have_table and not is_known_tableless:
            await self._look_for_table(registration)
        if self.keeper is not None:
            await self.keeper.wait_for_entry(registration)

    async def _check_before_hosting(self) -> None:
        await self._look_for_table(_BEFORE_REGISTRATION)
        self._reconsider_hosting()

    async def _look_for_table(self, registration: int) -> None:
        status_key = keys.TABLE_STATUSES + keys.text(name_table(self._hosted.codec.name))
        (status,) = await self._hosted.background.get([status_key])
        if status is None:
            self._tableless_registration = registration
        elif self.keeper is None:  # Another load may have opened it during the read.
            self._open_keeper()

    def _open_keeper(self) -> None:
        from holon_actors.stored.sql.keeper import TableKeeper  # noqa: PLC0415  # for a fast start

        self.keeper = TableKeeper(self._hosted, self._reconsider_hosting, self._wait_for_writes)
        self._services.use_tables(self.keeper, self.keeper.writer)

    def _reconsider_hosting(self) -> None:
        """Have the host decide again whether it wants keys."""
        self._hosted.system._keyed_actors.step_soon()

    async def _wait_for_writes(self) -> None:
        """Wait for the writes that the keys have in flight."""
        states = [slot.state for slot in self._hosted.host.slots.values()]
        stored_keys = [state for state in states if isinstance(state, StoredKey)]
        writes = [key.in_flight for key in stored_keys if key.in_flight is not None]
        if writes:
            await asyncio.wait(writes)
