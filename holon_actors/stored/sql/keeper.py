"""Keeps the table of one class on one host: it carries out the decisions of `status`.

The keeper looks at the table before the host asks for keys, again for each of its registrations,
and then once a second.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from typing import TYPE_CHECKING

from holon_actors.actors.keyed.key_states import TableFill
from holon_actors.errors import ConfigError, RowRefused
from holon_actors.persistence.connection import StoreConnection
from holon_actors.storage.sql_tables import COMPLETE, Alteration, SqlStore
from holon_actors.storage.store import ABSENT, Layout, StoreFailure, TableRow, Write
from holon_actors.stored.hosting.roster_rows import name_permit
from holon_actors.stored.sql import status as rules
from holon_actors.stored.sql.columns import Columns
from holon_actors.stored.sql.fill import Fill
from holon_actors.stored.sql.inspector import Inspector, Look
from holon_actors.stored.sql.instance import TableRows
from holon_actors.stored.sql.status import IS_COMPLETE, KEY, Status

if TYPE_CHECKING:
    from holon_actors.stored.hosting.key_states import StoredStates

_POLL_S = 1.0
_FIRST_POLL_S = 0.02  # After a change, the times between two looks double from this.
_QUIET_S = 5.0  # A fill that waits for longer is logged.

_logger = logging.getLogger("holon_actors.durable")


class TableKeeper:
    """See `TableRules`. The constructor raises `ConfigError`.

    In a store without SQL, values are checked and no row is written.

    Attributes:
        rows: What gives keys their rows. It is None if the host has to write none.
        writer: The connection for the writes of the keys.
        is_checked: Whether the host may ask for keys, unless there is a `refusal`.
    """

    def __init__(self, states: StoredStates) -> None:
        columns = Columns(states.codec, states.codec.cls._holon_columns)
        self.layout: Layout | None = None
        self.is_filling = self.has_constraints = False
        self.rows = TableRows(self, columns) if columns.declared else None
        self.writer = states.background
        self.refusal: str | None = None
        self.fill_report: TableFill | None = None
        self._states = states
        self._entered: int | None = None  # The registration under which keys may be loaded.
        self._may_create = True  # Only a host that starts creates what is missing.
        self._fill: Fill | None = None
        self._fill_task: asyncio.Task[None] | None = None
        self._ended_fill = 0  # No write in flight is older than the fill with this number.
        self._failed_alteration: Alteration | None = None
        self._logged: set[str] = set()
        self._wants_look = asyncio.Event()
        self._has_looked = asyncio.Event()
        self._store: SqlStore | None = None
        store = states.connection.store
        self.is_checked = not isinstance(store, SqlStore)
        if isinstance(store, SqlStore):
            self._store = store.branch()
            if self._store is not store:
                self.writer = StoreConnection(self._store, states.system._context).background
            self._inspector = Inspector(
                states.background, self._store, states.codec, states.baseline
            )
            states.start_task(self._run())

    def close(self) -> None:
        """Release the table's own connection."""
        if self.writer is not self._states.background:
            self.writer.close()
            self.writer.store.close()

    async def wait_for_entry(self, registration: int) -> None:
        """Wait until keys may be loaded under a registration. Raises `ConfigError`."""
        ownership = self._states.host.ownership
        while self._store is not None and self._entered != registration:
            if ownership.registration != registration:
                return  # The permit is gone, so these keys can write nothing.
            self._has_looked.clear()
            self._wants_look.set()
            await self._has_looked.wait()
            if self.refusal is not None:
                raise ConfigError(self.refusal)

    async def _run(self) -> None:
        await asyncio.sleep(0)  # An eager task must not run before the host has its states.
        await self._states.baseline.establish(self._states.background)
        delay_s = _FIRST_POLL_S
        while True:
            self._wants_look.clear()
            try:
                is_busy = await self._advance()
            except (StoreFailure, ConfigError, RowRefused) as error:
                if self._states.connection.failure is None:
                    self._log(logging.WARNING, f"its table cannot be looked at: {error}")
                await asyncio.sleep(_POLL_S)
                continue
            self._has_looked.set()
            if is_busy:
                delay_s = _FIRST_POLL_S
                continue
            if not self.is_checked:
                self.is_checked = True
                self._states.report_change()
            # No column can become complete beside a host that has entered without any.
            has_no_table = self.rows is None and self.refusal is None
            with suppress(TimeoutError):
                async with asyncio.timeout(None if has_no_table else delay_s):
                    await self._wants_look.wait()
                await asyncio.sleep(_FIRST_POLL_S / 10)
            delay_s = min(2 * delay_s, _POLL_S)

    async def _advance(self) -> bool:
        """Take one step. Return whether another should follow at once."""
        states = self._states
        own = states.host.ownership.registration
        look = await self._inspector.look()
        status = look.status
        if status.owner != look.code.owner and not look.code.declared:
            self._entered = own
            return False
        refusal = rules.find_refusal(status, look.facts, look.code)
        unchecked = [] if own in status.hosts else rules.list_unchecked(status, look.code)
        if refusal is None and unchecked:
            refusal = await self._inspector.compare(look, unchecked)
            status = rules.note_checked(status, look.code, unchecked)
        self._set_refusal(refusal)
        if refusal is not None:
            self._follow_fill(None, own)
            return await self._store_status(look, look.status)
        if look.stamp == ABSENT or status != look.stored:
            # A host that has missed the status is listed by now, so the next look shows it.
            return await self._store_status(look, status)
        await self._follow_status(look, own)
        planned = rules.plan_status(
            status, look.facts, look.code, own, self.writer.new_row_version()
        )
        progress = self._follow_fill(look, own)
        is_same_fill = planned.fill == status.fill and planned.progress is not None
        if progress is not None and is_same_fill:
            planned = rules.note_progress(planned, progress)
        if await self._store_status(look, planned):
            has_only_advanced = progress is not None and planned.columns == status.columns
            return not has_only_advanced or planned.hosts != status.hosts
        return await self._alter_table(look)

    def _set_refusal(self, problem: str | None) -> None:
        states = self._states
        refusal = None
        if problem is not None:
            refusal = f"{states.system.name} takes no keys of {states.codec.name}, as {problem}"
        if refusal != self.refusal:
            self.refusal = refusal
            states.report_change()
            if refusal is not None:
                _logger.error("%s", refusal)

    async def _store_status(self, look: Look, status: Status) -> bool:
        """Try to change the status. Return False if there is no change."""
        if status == look.stored and look.stamp != ABSENT:
            return False
        states = self._states
        stamp = states.connection.new_row_version()
        write = Write(self._inspector.key, look.stamp, stamp, status.packed())
        if status.fill != look.stored.fill:
            write = states.baseline.add_move(write)
        if not rules.must_clear(look.stored, status):
            await states.background.write(write)
            return True
        all_rows = TableRow(Layout(look.facts.name, (), status.fill), None, None)
        await self.writer.write(write._replace(row=all_rows))
        return True

    async def _follow_status(self, look: Look, own: int) -> None:
        """Have the keys write their rows as a stored status demands."""
        status = look.status
        table = look.facts.table
        is_new_host = self._entered != own
        is_outdated = self.rows is None or self.rows.columns.types != look.columns.types
        if is_new_host and is_outdated and (look.code.declared or status.done):
            self.rows = TableRows(self, look.columns)
        self.layout = None
        if self.rows is not None and KEY in status.columns:
            self.layout = Layout(look.facts.name, self.rows.columns.types, status.fill)
        self.is_filling = bool(status.filling)
        self.has_constraints = table is not None and table.has_constraints
        self._report_fill(look)
        if own in status.hosts:
            self._entered = own
            self._has_looked.set()
        if self._ended_fill != status.fill:
            await self._states.wait_for_writes()
            self._ended_fill = status.fill

    def _follow_fill(self, look: Look | None, own: int) -> rules.Progress | None:
        """Run the visits of the fill if that is up to this host, and return how far they are."""
        progress = None if look is None else look.status.progress
        is_own = look is not None and own == self._entered == min(look.facts.hosts, default=None)
        layout = self.layout if is_own and progress is not None else None
        permit = name_permit(own)
        fill = self._fill
        task = self._fill_task
        if fill is not None and task is not None:
            has_failed = task.done() and not fill.progress.is_over
            if (fill.layout, fill.permit) == (layout, permit) and not has_failed:
                return fill.progress
            task.cancel()
            self._fill = None
        if layout is not None and progress is not None and self.rows is not None:
            stored_rows = self._inspector.open_rows(self.rows.columns)
            self._fill = Fill(stored_rows, self.writer, layout, permit, progress)
            self._fill_task = self._states.start_task(self._fill.run(self._wants_look.set))
        return None

    async def _alter_table(self, look: Look) -> bool:
        """Create what is missing, and rename what is filled. Return whether to look again."""
        assert self._store is not None
        facts = look.facts
        self._may_create &= not all(map(facts.has_column, look.code.declared))
        alteration = rules.plan_alteration(
            look.status, facts, look.code, may_create=self._may_create
        )
        # Another host may just have done the same, so only a second failure counts.
        has_failed = alteration == self._failed_alteration
        self._failed_alteration = None
        if alteration is None:
            return False
        guard = self._inspector.key
        obstacle = await self._store.query(
            lambda queries: queries.alter_table(alteration, guard, look.stamp)
        )
        if obstacle is None:
            return True
        self._failed_alteration = alteration
        if has_failed:
            self._log(logging.ERROR, f"its table cannot be changed: {obstacle}")
        return not has_failed

    def _report_fill(self, look: Look) -> None:
        status = look.status
        incomplete = [
            name
            for name in look.code.declared
            if (self._may_create or look.facts.has_column(name))
            and (name not in status.columns or status.columns[name].stage != IS_COMPLETE)
        ]
        before = self.fill_report
        table = COMPLETE + look.facts.name
        if not incomplete:
            self.fill_report = None
            if before is not None and before.key_count and KEY in status.done:
                _logger.info("the table %s is complete", table)
            return
        obstacle = rules.explain_wait(status, look.facts, look.code)
        if self._failed_alteration is not None:
            obstacle = "the host cannot change the table, and its log has the SQL"
        now = self._states.clock()
        waiting_since = now
        if obstacle is not None and before is not None and before.obstacle is not None:
            waiting_since = before.waiting_since
            if now - waiting_since > _QUIET_S:
                self._log(logging.WARNING, f"its table is not filled yet: {obstacle}")
        key_count = 0 if status.progress is None else status.progress.key_count
        self.fill_report = TableFill(table, incomplete, key_count, obstacle, waiting_since)

    def _log(self, level: int, problem: str) -> None:
        if problem not in self._logged:
            self._logged.add(problem)
            _logger.log(level, "%s: %s", self._states.codec.subject, problem)
