"""The slots of `global_concurrency`, which all engines of a store share."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence

from holon_actors.durable.claiming.shared_limit import Grant, SharedLimit, Spawn
from holon_actors.durable.claiming.sharing import DEMAND_S, Demand, is_first, share_of
from holon_actors.durable.connection import POLL_S, Idle, StoreConnection, idling
from holon_actors.durable.replay import Limit
from holon_actors.durable.rows import Lease, keys, pack, unpack
from holon_actors.storage.store import Row, Write

__all__ = ["GlobalSlots", "HeldSlots"]

_CHECK = Idle(5.0)  # for slots that the engine holds without knowing


class HeldSlots:
    """The slots that one engine uses, of all limits. It frees any other slot that has its name, as
    after a failover to a replica that has missed the last writes.
    """

    def __init__(self, connection: StoreConnection, engine: str, spawn: Spawn) -> None:
        self.keys: set[bytes] = set()  # also while they are being taken or freed
        self._connection = connection
        self._engine = engine
        self._spawn = spawn
        self._prefixes: dict[bytes, None] = {}

    def watch(self, prefix: bytes) -> None:
        """Check the slots of a step from now on."""
        is_first_step = not self._prefixes
        self._prefixes[prefix] = None
        if is_first_step:
            self._spawn(self._keep_checking())

    def free(self, key: bytes, stamp: int) -> asyncio.Future[bool]:
        """Free a slot, unless its row has changed."""
        write = Write(key, stamp, self._connection.new_row_version(), pack(None))
        return self._connection.write(write, retry_config_errors=True)

    async def _keep_checking(self) -> None:
        connection = self._connection
        await asyncio.sleep(_CHECK.delay_s)
        while True:
            started = connection.local_time()
            await self._free_unused()
            await idling.sleep(connection.store, _CHECK, connection.local_time() - started)

    async def _free_unused(self) -> None:
        # The row with the number 0 is no slot.
        ranges = [keys.under(each)._replace(start=each + keys.number(1)) for each in self._prefixes]
        snapshot = await self._connection.read(ranges, retry_config_errors=True)
        unused = [row for rows in snapshot.rows for row in rows if row.key not in self.keys]
        await asyncio.gather(
            *(self.free(row.key, row.stamp) for row in unused if _holder(row) == self._engine)
        )


class GlobalSlots(SharedLimit):
    """The slots of one step name. Each is a row with the engine that holds it, and is free if that
    engine has no lease. Rows are never deleted, so that a late duplicate of a write has no effect.
    """

    def __init__(
        self, connection: StoreConnection, engine: str, limit: Limit, spawn: Spawn, held: HeldSlots
    ) -> None:
        super().__init__(connection, engine, limit, spawn)
        self._held = held
        self._prefix = keys.slots(limit.key)
        self._keys = [self._prefix + keys.number(at) for at in range(1, limit.size + 1)]
        # Engines of 0.2.0 know no demands. They leave all slots to the engine in this row.
        self._turn_key = self._prefix + keys.number(0)
        held.watch(self._prefix)

    async def _take(self) -> float:
        engine = self._engine
        ranges = [keys.under(self._prefix), keys.only(self._demands_key), keys.under(keys.LEASES)]
        snapshot = await self._connection.read(ranges, retry_config_errors=True)
        now = snapshot.now
        rows = {row.key: row for found in snapshot.rows for row in found}
        stored = rows.get(self._demands_key)
        if (lease := rows.get(keys.lease(engine))) is None:  # others would take its slots
            await self._publish(stored, now, [])
            return POLL_S

        holders = {key: _holder(rows.get(key)) for key in self._keys}
        taken = {
            key: holder
            for key, holder in holders.items()
            if holder not in (None, engine) and keys.lease(holder or "") in rows
        }
        taken |= {key: engine for key in self._keys if key in self._held.keys and key not in taken}
        free = [key for key in self._keys if key not in taken]
        turn = rows.get(self._turn_key)
        others = self._other_demands(stored, now)
        demands = self._with_turn([*self._own_demands(now), *others], turn, now)
        held = Counter(filter(None, taken.values()))
        wanted = free[: share_of(engine, len(free), demands, held)]
        has_all = await self._occupy(
            [self._write(key, rows.get(key), engine) for key in wanted], lease
        )

        is_alone = len(snapshot.rows[2]) == 1
        own = [] if is_alone else self._own_demands(now)
        await self._publish(stored, now, own)
        is_starved = any(each.starved_since is not None for each in own)
        await self._ask_for_turn(turn, now, is_starved and is_first(engine, [*own, *others]))
        has_more = 0 < len(wanted) < len(free)  # for steps that have come meanwhile
        return 0.0 if has_more or not has_all else POLL_S

    async def _occupy(self, writes: Sequence[Write], lease: Row) -> bool:
        """Take slots for the next steps. Returns False if another engine was faster."""
        self._held.keys.update(write.key for write in writes)
        applied = await asyncio.gather(*map(self._commit, writes))
        for write, is_own in zip(writes, applied, strict=True):
            if is_own:
                self._hand_over(_Slot(self, write, Lease.of(lease.value).until))
            else:
                self._held.keys.discard(write.key)
        return all(applied)

    def _free(self, taken: Write) -> None:
        def freed(_: object) -> None:
            self._held.keys.discard(taken.key)
            self._has_changed.set()

        self._held.free(taken.key, taken.stamp).add_done_callback(freed)

    # --- with engines of 0.2.0 ---

    def _with_turn(self, demands: list[Demand], turn: Row | None, now: float) -> list[Demand]:
        """Add a demand for an engine that has only asked for the turn. Its priority is unknown."""
        engine = _engine_with(turn, now)
        if engine is None or not demands or engine in (self._engine, *(d.engine for d in demands)):
            return demands
        return [*demands, Demand(engine, max(each.priority for each in demands), 1, 0.0, now)]

    async def _ask_for_turn(self, turn: Row | None, now: float, is_wanted: bool) -> None:
        if _engine_with(turn, now) == (None if is_wanted else self._engine):
            until = now + DEMAND_S if is_wanted else 0.0
            await self._commit(self._write(self._turn_key, turn, self._engine, until))


class _Slot(Grant):
    """No other engine takes a slot before `safe_until`, when the lease of its holder may expire."""

    def __init__(self, slots: GlobalSlots, taken: Write, safe_until: float) -> None:
        self._slots = slots
        self._taken = taken
        self._safe_until = safe_until

    def __call__(self) -> None:
        self._slots._free(self._taken)

    async def confirm(self) -> bool:
        connection = self._slots._connection
        if connection.in_seconds(0) < self._safe_until:
            return True
        wanted = [self._taken.key, keys.lease(self._slots._engine)]
        row, lease = await connection.get(wanted, retry_config_errors=True)
        if row is None or lease is None or row.stamp != self._taken.stamp:
            return False
        self._safe_until = Lease.of(lease.value).until
        return True


def _holder(slot: Row | None) -> str | None:
    return None if slot is None else unpack(slot.value)[0]


def _engine_with(turn: Row | None, now: float) -> str | None:
    engine, until = (None, 0.0) if turn is None else unpack(turn.value)
    return engine if until > now else None
