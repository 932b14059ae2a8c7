"""Finds out whether a name needs the feature `sql`, and only then loads it.

A class needs it for `columns=` or `tables=`. A class without those needs it too if another release
has made a table for its name, as the host has to keep that table right.

A host has a *registration* in the store for as long as it may write, and gets a new one after it
has lost that. Another release may have made a table meanwhile, so each registration checks again.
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

_BEFORE_REGISTRATION = 0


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
        """True until the host knows whether it can keep the table that the name may have."""
        if self.keeper is None:
            return self._may_have_table and self._tableless_registration is None
        return not self.keeper.is_checked

    async def wait_for_entry(self, registration: int) -> None:
        """Wait until keys may be loaded under a registration. Raises `ConfigError`."""
        is_unknown = self._may_have_table and self._tableless_registration != registration
        if self.keeper is None and is_unknown:
            await self._look_for_table(registration)
        if self.keeper is not None:
            await self.keeper.wait_for_entry(registration)

    async def _check_before_hosting(self) -> None:
        await self._look_for_table(_BEFORE_REGISTRATION)
        self._report_change()

    async def _look_for_table(self, registration: int) -> None:
        status_key = keys.TABLE_STATUSES + keys.text(name_table(self._hosted.codec.name))
        (status,) = await self._hosted.background.get([status_key])
        if status is None:
            self._tableless_registration = registration
        elif self.keeper is None:
            self._open_keeper()

    def _open_keeper(self) -> None:
        from holon_actors.stored.sql.keeper import TableKeeper  # noqa: PLC0415  # for a fast start

        self.keeper = TableKeeper(self._hosted, self._report_change, self._wait_for_writes)
        self._services.use_tables(self.keeper, self.keeper.writer)

    def _report_change(self) -> None:
        """Have the host decide again whether it wants keys."""
        self._hosted.system._keyed_actors.step_soon()

    async def _wait_for_writes(self) -> None:
        """Wait for the writes that the keys have in flight."""
        states = [slot.state for slot in self._hosted.host.slots.values()]
        loaded = [state for state in states if isinstance(state, StoredKey)]
        writes = [key.in_flight for key in loaded if key.in_flight is not None]
        if writes:
            await asyncio.wait(writes)
