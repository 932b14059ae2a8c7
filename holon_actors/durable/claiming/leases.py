"""Renews an engine's lease, and deletes the expired leases of other engines.

A *lease* is a row that says until when its engine counts as alive. The engine renews it four times
in that period. Any engine that finds an expired lease deletes it. The jobs that the dead engine
owned are then *orphans*, which `waking.Takeover` puts back into the queue. After an outage of the
store all leases look expired, so the others first get time to renew theirs.

A lease only decides when to take over. It does not keep the old owner from writing. The *row
version* of each job's row does that: it changes with every write, and a write that expects an
earlier version is rejected.

The *fleet* is all engines of a store, and a *poll* is an engine's periodic read of the store. In a
large fleet, not every poll reads all leases. A write that adds, removes or alters a lease also
changes the row `keys.LEASES_CHANGED`, which every poll reads.

The event loop renews the lease. While it is late, a child process does: see `lease_keeper`.
"""

from __future__ import annotations

import asyncio
import logging
import math
import os
import socket
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

import psutil

from holon_actors import __version__
from holon_actors.actors.system import is_simulated
from holon_actors.durable.claiming.declarations import Declarations, declaration_rows
from holon_actors.durable.claiming.lease_keeper import LeaseKeeper
from holon_actors.durable.claiming.lease_keeper_main import OUTAGE
from holon_actors.durable.claiming.plan import SMALL_FLEET, Rotation
from holon_actors.durable.connection import Idle, PeriodicTask, Renewal, StoreConnection
from holon_actors.durable.replay import Registry
from holon_actors.durable.rows import HOLON_VERSION, Lease, Peers, keys, pack
from holon_actors.storage.addresses import address_of
from holon_actors.storage.shared_table import is_shared
from holon_actors.storage.store import ABSENT, Range, Row, Write
from holon_actors.util.posix import IS_POSIX

_RENEWALS = 4  # A lease is renewed this often within its duration.
# After its lease has expired, an engine checks at this many renewals whether it still owns its
# jobs. One is not enough, because a takeover may still be in flight at the first.
_CHECKS_AFTER_EXPIRY = 2
_RECONNECT_S = 1.0  # An engine renews its lease within this time after an outage.
_ORPHANS_PER_POLL = 256
_READ_S = 0.2  # In a large fleet, one engine after another reads all leases at this interval.
_STEPS_SHOWN = 20  # The warning about an expired lease names at most this many steps.
_LATE_COMMIT_S = 2.0  # A commit of an engine that is gone may be in flight for this long.
_ORPHAN_SEARCH_S = 10.0  # The time between two searches while no orphans are expected.
_NO_RENEWAL = "the engine could not renew its lease"
_STALE_READS = "reads have not shown the engine's own writes: do they go to another server?"

_log = logging.getLogger("holon_actors.durable")


class Leases:
    """An engine's own lease, and its view of the others.

    `on_acquired` is called when the lease is held again after it was not. `running_steps` returns
    the names of the steps in flight, for the warning about an expired lease. `on_expired` is
    called when other engines may have taken over, as one of them has deleted the lease.
    """

    def __init__(
        self,
        connection: StoreConnection,
        engine_id: str,
        registry: Registry,
        lease_s: float,
        *,
        on_acquired: Callable[[], None],
        on_expired: Callable[[], None],
        running_steps: Callable[[], Iterable[str]],
    ) -> None:
        self.engine_id = engine_id
        self.capabilities: dict[str, Any] = {HOLON_VERSION: __version__}  # see `Lease.capabilities`
        self.renewal = PeriodicTask("lease", self.renew)
        self.peers = Peers()
        # The engines that run the same jobs as this one. They take turns at reacting first to
        # notifications and timers.
        self.rotation = Rotation(engine_id)
        # Only those of these engines that have free slots.
        self._free_rotation = Rotation(engine_id)
        # Returns whether this engine has no free slot, which its lease announces.
        self.is_full: Callable[[], bool] = lambda: False
        self.lease_s = lease_s
        # The names of the steps that have finished since the last renewal, for the warning.
        self.finished_steps: set[str] = set()
        self._registry = registry
        self.declarations = Declarations(connection, registry)
        self._on_acquired = on_acquired
        self._on_expired = on_expired
        self._running_steps = running_steps
        self._connection = connection
        self._process = None if is_simulated(connection.loop) else this_process()
        self._row_version = ABSENT
        self._started_at: float | None = None
        self._created_at = self._renewed_at = connection.local_time()
        self._recovered_at = -math.inf  # The local time at which the last outage has ended.
        self._has_row = False  # True if the lease was written, and is not known to be deleted.
        self._checks_due = 0  # How many further renewals call `on_expired`.
        self._keeper = LeaseKeeper(keys.lease(engine_id), lease_s)
        is_real = not is_simulated(connection.loop)
        self._address = address_of(connection.store) if is_real else None
        self._is_missing = False  # True if another engine has deleted this engine's lease.
        self.holders: list[str] = []  # the engines that have a row, expired or not
        # The leases that the last poll has read, so that unchanged rows are not decoded again.
        self._decoded: dict[Row, Lease] = {}
        self._lock = asyncio.Lock()
        self.written_until = 0.0  # the expiry in the last renewal, which later reads must show
        self._orphans_until = -math.inf  # Until this local time, each poll searches for orphans.
        # When to search for orphans next, by key prefix.
        self._next_search: dict[bytes, float] = {}
        self.are_read = False  # True if the last poll has read all leases.
        self._read_at = -math.inf  # When all leases were last read, by the store's clock.
        self._change: Row | None = None  # The row `keys.LEASES_CHANGED`, as it was last read.
        # This engine's lease as it was last written, without its expiry and `Peers.FULL`.
        self._announced: Lease | None = None

    @property
    def is_current(self) -> bool:
        """True unless the renewal of the own lease is long overdue."""
        return self._age_s() <= OUTAGE * self.lease_s

    @property
    def is_held(self) -> bool:
        """False while other engines would take back a job that this one claims."""
        if self._is_missing:
            return False
        is_renewed = self._connection.local_time() - self._renewed_at < self.lease_s
        return is_renewed or self._keeper.since_extension_s < self.lease_s

    def _age_s(self) -> float:
        age_s = self._connection.local_time() - self._renewed_at
        return min(age_s, self._keeper.since_extension_s)

    def note_outage(self) -> None:
        """Note that an outage has just ended, so that the others get one lease to renew theirs."""
        self._recovered_at = self._connection.local_time()

    # --- the own lease ---

    def renew_soon(self) -> None:
        """Write the lease without waiting for the next renewal."""
        self.renewal.trigger()

    @property
    def can_have_keeper(self) -> bool:
        """True if another process can open the store, and can inherit descriptors."""
        return IS_POSIX and self._address is not None

    async def run_keeper(self) -> None:
        """Have a child process extend the lease whenever `renew` is late, until cancelled."""
        assert self._address is not None
        await self._keeper.run(self._address)

    async def renew(self, *, has_caller: bool = False) -> float | Idle:
        """Write the lease. Returns the seconds until the next renewal."""
        connection = self._connection.foreground if has_caller else self._connection
        async with self._lock:
            connection.watch(_NO_RENEWAL)
            started = await self._write(connection)
            connection.note_success(_NO_RENEWAL)
            self.finished_steps.clear()
            if not self.is_current:
                self.note_outage()
            if not self.is_held:
                self._on_acquired()
            self._renewed_at = started
            self._is_missing = False
            self._has_row = True
            self._keeper.note_renewal(connection.local_time() - started)
        delay_s = max(self.lease_s / _RENEWALS - (connection.local_time() - started), 0.0)
        if self._checks_due:
            self._checks_due -= 1
            self._on_expired()
        if self._checks_due or not delay_s:
            return delay_s
        return Idle(delay_s, renewal=Renewal(keys.lease(self.engine_id), self._note_renewal))

    async def _write(self, connection: StoreConnection) -> float:
        """Write the lease until that is applied. Returns the local time from which it counts."""
        key = keys.lease(self.engine_id)
        while True:
            if self._row_version == ABSENT:
                row, change = await connection.get([key, keys.LEASES_CHANGED])
                self._change = self._change or change
                self._read_at = -math.inf
                self._row_version = ABSENT if row is None else row.stamp
                if row is None and self._has_row:
                    self._note_expiry()
            started = connection.local_time()
            row_version = connection.new_row_version()
            lease = self._lease()
            # What the lease announces. Other engines have to read it again if this has changed.
            announcement = replace(lease, until=0, capabilities={**lease.capabilities})
            if self.is_full():
                lease.capabilities[Peers.FULL] = True
            write = Write(key, self._row_version, row_version, lease.packed())
            if self._row_version == ABSENT or announcement != self._announced or not self._change:
                write = self._with_change(write)
            self._row_version = ABSENT  # The row version is unknown until the write returns.
            is_applied = await connection.write_now(write)
            self._keeper.note_alive()
            if is_applied:
                self._row_version = row_version
                self.written_until = lease.until
                self._announced = announcement
                return started

    def _with_change(self, write: Write) -> Write:
        """Return the write with a change of `keys.LEASES_CHANGED`, so that all engines read the
        leases. A fleet that has always been small needs none, as it reads them in each poll.
        """
        if self._change is None and len(self.holders) <= SMALL_FLEET:
            return write
        return write._replace(puts=[*write.puts, (keys.LEASES_CHANGED, pack(write.stamp))])

    def _note_expiry(self) -> None:
        """Note that another engine has deleted this engine's lease."""
        self._has_row = False
        self._is_missing = True
        self._checks_due = _CHECKS_AFTER_EXPIRY
        self._warn_of_expiry()

    def _warn_of_expiry(self) -> None:
        advice = ""
        names = sorted({*self.finished_steps, *self._running_steps()})
        if names:
            how_long = "five minutes" if self.can_have_keeper else "that long"
            advice = (
                f". If a step has blocked the event loop or held the GIL for {how_long}, give it"
                ' isolation="process", or set a longer `lease`. Steps at that time: '
            ) + ", ".join(map(repr, names[:_STEPS_SHOWN]))
        _log.warning(
            "the lease of engine %s had expired, and is renewed after %.1f s (lease: %g s): the"
            " engine was suspended or blocked, or could not reach the store%s",
            self.engine_id,
            self._age_s(),
            self.lease_s,
            advice,
        )

    def _note_renewal(self, now: float) -> None:
        """Note that a simulation has renewed the lease for this engine, at the store's time
        `now`.
        """
        self._renewed_at = self._connection.local_time()
        self._connection.note_time(now)

    def _lease(self) -> Lease:
        registry = self._registry
        connection = self._connection
        self._started_at = self._started_at or connection.ordered(connection.in_seconds(0))
        capabilities = self.capabilities | {Peers.FALLBACKS: registry.fallback_names}
        capabilities[Peers.SOURCES] = registry.worker_sources
        if registry.declared_elsewhere:
            capabilities[Peers.LEFT_TO_OTHERS] = sorted(registry.declared_elsewhere)
        return Lease(
            engine=self.engine_id,
            started_at=self._started_at,
            until=connection.in_seconds(self.lease_s),
            lease_s=self.lease_s,
            process=self._process,
            flows=registry.flow_versions,
            labels=sorted(registry.labels),
            missing_labels=[[name, labels] for name, labels in registry.missing_labels.items()],
            capabilities=capabilities,
        )

    async def release(self) -> None:
        """Delete the lease. Cancel `run_keeper` first."""
        key = keys.lease(self.engine_id)
        while True:
            (row,) = await self._connection.foreground.get([key])
            if row is None:
                return
            await self._connection.foreground.write(self._deletion_of(row))

    def _deletion_of(self, row: Row) -> Write:
        """Return the write that deletes a lease, and records which flows it has declared."""
        connection = self._connection
        declarations = declaration_rows(Lease.of(row.value), connection.now())
        deletion = Write(row.key, row.stamp, connection.new_row_version(), None, declarations)
        return self._with_change(deletion)

    # --- the others ---

    @property
    def next_expiry(self) -> float:
        """When the first lease of another engine expires, or infinity if the last poll has not read
        all leases.
        """
        expiries = (lease.until for lease in self.peers.leases if lease.engine != self.engine_id)
        return min(expiries, default=math.inf) if self.are_read else math.inf

    def notification_wait_s(self) -> float:
        """Return how long this engine leaves a notification to the others."""
        now = self._connection.now()
        return min(self.rotation.wait_s(now), self._free_rotation.wait_s(now))

    def ranges(self) -> list[Range]:
        """Return what the next poll reads: `keys.LEASES_CHANGED`, leases and orphans.

        In a large fleet, most polls read only the lease of the next engine, or rows would grow with
        the square of its size. Engines read all leases in rotation, and when they have a reason.
        """
        change = keys.only(keys.LEASES_CHANGED)
        engine_count = len(self.holders)
        if engine_count > SMALL_FLEET and self._change and self.engine_id in self.holders:
            index = self.holders.index(self.engine_id)
            now = self._connection.now()
            # This is the last time at which it was this engine's turn to read all leases.
            due_at = now - (now - index * _READ_S) % (engine_count * _READ_S)
            is_quiet = self.is_held and self._connection.local_time() > self._orphans_until
            has_exits = any(map(self._has_exited, self.peers.leases))
            if is_quiet and self._read_at >= due_at and not has_exits:
                return [change, keys.only(keys.lease(self.holders[(index + 1) % engine_count]))]
        return [change, keys.under(keys.LEASES), *self.orphan_ranges()]

    def is_outdated(self, ranges: Sequence[Range], rows_by_range: Sequence[Sequence[Row]]) -> bool:
        """Take the rows of `ranges`. Returns whether the poll has to be repeated with all leases,
        as one has changed, or the next engine has missed a renewal.
        """
        _, lease_range, *_ = ranges
        change_rows, lease_rows, *_ = rows_by_range
        before = self._change
        self._change = next(iter(change_rows), None)
        self.are_read = lease_range.start == keys.LEASES
        if self.are_read:
            return False
        leases = [Lease.of(row.value) for row in lease_rows]
        now = self._connection.now()
        is_next_renewed = any(lease.until > now + lease.lease_s / 2 for lease in leases)
        if self._change == before and is_next_renewed:
            return False
        self._read_at = -math.inf
        return True

    def expect_orphans(self) -> None:
        """Have the next polls search for rows whose engine has no lease."""
        self._orphans_until = self._connection.local_time() + _LATE_COMMIT_S
        self._next_search.clear()

    def orphan_ranges(self, prefix: bytes = keys.OWNED) -> list[Range]:
        """Return the ranges of the rows under `prefix` whose engine has no lease. In PostgreSQL
        most polls get none, as each deleted row in them costs a page until it is vacuumed.
        """
        now = self._connection.local_time()
        if self._orphans_until < now < self._next_search.get(prefix, now):
            return []
        if is_shared(self._connection.store):
            self._next_search[prefix] = now + _ORPHAN_SEARCH_S
        held = sorted({prefix + keys.text(engine) for engine in (*self.holders, self.engine_id)})
        starts = [prefix, *map(keys.after, held)]
        ends = [*held, keys.after(prefix)]
        return [
            Range(start, end, _ORPHANS_PER_POLL) for start, end in zip(starts, ends, strict=True)
        ]

    async def observe(self, rows: Sequence[Row], now: float, written_until: float) -> bool:
        """Record all leases, and delete those of dead engines. Returns whether any were dead.

        `written_until` is this engine's own expiry as of before the read. A read that shows an
        earlier one is stale.
        """
        self._read_at = now
        previous = self._decoded
        self._decoded = {row: previous.get(row) or Lease.of(row.value) for row in rows}
        leases = [*self._decoded.items()]
        if any(
            lease.engine == self.engine_id and lease.until >= written_until for _, lease in leases
        ):
            self._connection.note_success(_STALE_READS)
        else:
            self._connection.watch(_STALE_READS)

        dead = [(row, lease) for row, lease in leases if self._is_dead(lease, now)]
        if self._registry.imported:
            # This comes before `peers` changes, or the flows of an engine that has just stopped
            # would be free for a moment.
            await self._update_declarations([lease for _, lease in dead], now)
        if dead or len(self.peers.leases) != len(rows) or previous.keys() != self._decoded.keys():
            self.peers = Peers(lease for row, lease in leases if (row, lease) not in dead)
            equals = self.peers.equals_of(self.engine_id)
            self.rotation.engines = [lease.engine for lease in equals]
            free = [lease.engine for lease in equals if Peers.FULL not in lease.capabilities]
            self._free_rotation.engines = free if self.engine_id in free else self.rotation.engines

        previous_holders = self.holders
        self.holders = [lease.engine for _, lease in leases]
        self._is_missing = self.engine_id not in self.holders
        if self._is_missing:
            self.renew_soon()

        for row, lease in dead:
            if await self._connection.write(self._deletion_of(row)):
                self.holders.remove(lease.engine)
                _log.warning("engine %s is gone: its work is taken over", engine_in_words(lease))
        if dead or not {*previous_holders} <= {*self.holders}:
            self.expect_orphans()
        return bool(dead)

    async def _update_declarations(self, dead: list[Lease], now: float) -> None:
        present = {lease.engine for lease in self._decoded.values()}
        stopped = [lease for lease in self.peers.leases if lease.engine not in present]
        if await self.declarations.update([*dead, *stopped], now):
            self.renew_soon()

    def _has_exited(self, lease: Lease) -> bool:
        """Return True if an engine ran on this machine, and its process is known to have exited."""
        if not self._process or not lease.process:
            return False
        return is_gone(lease.process)

    def _is_dead(self, lease: Lease, now: float) -> bool:
        """Return whether another engine's lease may be deleted. An expiry does not count while this
        engine is late itself, or for one lease after an outage.
        """
        if lease.engine == self.engine_id:
            return False
        if self._has_exited(lease):
            return True
        if lease.until > now or not self.is_current:
            return False
        if self._connection.local_time() - self._created_at < _RECONNECT_S:
            return False  # a new engine cannot know whether an outage has just ended
        since_outage_s = self._connection.local_time() - self._recovered_at
        return min(since_outage_s, self._keeper.since_outage_s) >= lease.lease_s


def this_process() -> list[Any]:
    """Return the machine, the process id, and what distinguishes it from others with that id."""
    return [_machine(), os.getpid(), _token(os.getpid())]


def engine_in_words(lease: Lease) -> str:
    """Return the id of an engine with its process and host, by which an operator can find it."""
    if not lease.process:
        return lease.engine
    machine, pid, _ = lease.process
    host, _, _ = machine.partition(" ")
    return f"{lease.engine} (process {pid} on {host})"


def is_gone(process: list[Any]) -> bool:
    """Return True if a process is known to have exited."""
    machine, pid, token = process
    if machine != _machine():
        return False
    if pid == os.getpid():
        return bool(token != _token(pid))
    with suppress(psutil.Error):
        if psutil.Process(pid).status() == psutil.STATUS_ZOMBIE:
            return True
    return not psutil.pid_exists(pid)


@cache
def _token(pid: int) -> bytes:
    """Return random bytes that tell this process from an earlier one with the same id."""
    return os.urandom(8)


@cache
def _machine() -> str:
    """Return a name that processes have in common only if they see each other's ids."""
    parts = [socket.gethostname()]
    with suppress(OSError):
        parts.append(Path("/proc/sys/kernel/random/boot_id").read_text().strip())
        parts.append(str(Path("/proc/self/ns/pid").readlink()))
    return " ".join(parts)
