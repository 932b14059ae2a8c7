"""The rows of the schedules that `put_schedule` stores, and the writes that change them.

    r NAME                a schedule, or the reservation of its name
    y d FLOW TIME NAME    when an engine with that flow next has to look at it
    y i NAME              its input

The schedule's row *guards* every write of the other two rows, and the creation of its jobs: such a
write is applied only if that row is unchanged. To *fire* a schedule is to create the job for one of
its times. An engine's *lease* is the row that shows that it is alive, and what it runs.

Schedules that engines declare in their code have only a `ScheduleRow`, under `schedule_key`. A
*reservation* is a row under `r` that holds no schedule: see `reservation`.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from holon_actors.persistence.rows import keys
from holon_actors.persistence.rows.job_rows import expiry_of
from holon_actors.persistence.rows.layouts import Layout, Lease, pack, unpack
from holon_actors.persistence.rows.peers import Peers
from holon_actors.persistence.rows.schedule_times import SECOND, Times, job_id_of, time_of
from holon_actors.storage.store import ABSENT, Row, Write

# In `Lease.capabilities`: the cron expression, interval and time zone of each schedule, by name.
SCHEDULING = "schedules"

STORED = b"r"
DUE = keys.SCHEDULES_DUE

_RESERVED_S = 60.0  # A reservation lasts at least this long.


@dataclass(slots=True)
class ScheduleRow(Layout):
    """A schedule. This row guards the writes that create its jobs, and outlives them. Times are in
    microseconds.
    """

    name: str
    flow: str
    cron: str | None
    every: int | None
    tz: str
    decided: int  # Times up to this one have been decided on, and get no further job.
    last: int | None = None  # the time of its last job
    missed: int = 0  # How many of its times have got no job.

    @property
    def times(self) -> Times:
        """The times of the schedule."""
        return Times(self.cron, self.every, self.tz)

    @property
    def last_job(self) -> str | None:
        """The id of its last job."""
        return None if self.last is None else job_id_of(self.name, self.last)


def schedule_key(name: str) -> bytes:
    """Return the key of a schedule's row."""
    return keys.SCHEDULES + keys.text(name)


def declared_by(lease: Lease, name: str) -> Times | None:
    """Return the times with which an engine declares a schedule, if it does."""
    declared = lease.capabilities.get(SCHEDULING, {}).get(name)
    return None if declared is None else Times(*declared[:3])


@dataclass(slots=True)
class StoredSchedule(ScheduleRow):
    """A schedule that any engine with its flow fires."""

    catchup: str = "latest"
    overlap: bool = False
    timeout_s: float | None = None
    key: str | None = None
    tags: list[str] = field(default_factory=list)
    input_hash: bytes | None = None  # None if the input is the scheduled time
    input_size: int = 0
    check_at: int | None = None  # the time of its row under `DUE`; None if no time is left
    module: str | None = None  # The module of the flow, or None if the flow was given by name.

    def is_defined_as(self, other: StoredSchedule) -> bool:
        """Return whether two schedules differ only in how far they have come."""
        return other == replace(
            self,
            decided=other.decided,
            last=other.last,
            missed=other.missed,
            check_at=other.check_at,
            module=self.module or other.module,  # 0.3.0 stores none
        )

    def is_due(self, now: int) -> bool:
        """Return whether a time or a check is due. Raises `KeyError` if this machine lacks the time
        zone.
        """
        # This raises for an unknown zone. Even an interval needs the zone, for the input of its
        # jobs.
        _ = self.times.zone
        times = (self.times.next_after(self.decided), self.check_at)
        return any(time is not None and time <= now for time in times)

    @property
    def due_keys(self) -> list[bytes]:
        """The key of its row under `DUE`, if it has one."""
        if self.check_at is None:
            return []
        return [due_prefix(self.flow) + keys.number(self.check_at) + keys.text(self.name)]


def stored_key(name: str) -> bytes:
    """Return the key of a stored schedule's row."""
    return STORED + keys.text(name)


def input_key(name: str) -> bytes:
    """Return the key of a stored schedule's input."""
    return b"yi" + keys.text(name)


def due_prefix(flow: str) -> bytes:
    """Return the prefix of the rows by which engines find the due schedules of a flow."""
    return DUE + keys.text(flow)


def firing_since(peers: Peers) -> dict[str, int]:
    """Return the flows whose stored schedules a running engine fires, each with the start of the
    oldest such engine.
    """
    started_at: dict[str, int] = {}
    for lease in reversed(peers.leases):  # Older engines come last, and overwrite newer ones.
        registered = [name for name, _ in lease.flows]
        for flow in (*registered, *lease.capabilities.get(peers.FALLBACKS, ())):
            started_at[flow] = time_of(lease.started_at)
    return started_at


def schedule_in(row: Row | None) -> StoredSchedule | None:
    """Return the schedule in a row under `STORED`, or None if there is none or a reservation."""
    if row is None or unpack(row.value)[:1] == [None]:
        return None
    return StoredSchedule.of(row.value)


def last_in(row: Row | None) -> int | None:
    """Return the time of the last job that a row under `STORED` knows of."""
    if row is None:
        return None
    schedule = schedule_in(row)
    if schedule is not None:
        return schedule.last
    # A reservation has None, the key of its expiry, and then the time of the last job.
    return next(iter(unpack(row.value)[2:]), None)


def _dependent_keys(row: Row | None) -> list[bytes]:
    """Return the keys that go when a row under `STORED` is replaced, apart from its input."""
    if row is None:
        return []
    schedule = schedule_in(row)
    if schedule is not None:
        return schedule.due_keys
    _, expiry_key, *_ = unpack(row.value)
    return [expiry_key]


def reservation(
    name: str, current: Row | None, now: int, row_version: int, last: int | None
) -> Write:
    """Return the first of the two writes that create a schedule. A single one would expect that
    there is no row, so a late copy of it could bring back a schedule that has been deleted since.

    A reservation also replaces a deleted schedule whose `last` job the next one has to wait for.
    Engines renew it until that job has finished.
    """
    key = stored_key(name)
    age_s = 0.0 if last is None else (now - last) / SECOND
    expiry = expiry_of(key, now / SECOND + max(_RESERVED_S, age_s / 10))
    expected = ABSENT if current is None else current.stamp
    outdated = [old_key for old_key in _dependent_keys(current) if old_key != expiry[0]]
    return Write(key, expected, row_version, pack(None, expiry[0], last, name), [expiry], outdated)


def change(
    current: Row,
    new: StoredSchedule,
    row_version: int,
    puts: Sequence[tuple[bytes, bytes]] = (),
    deletes: Sequence[bytes] = (),
) -> Write:
    """Return the write that replaces a schedule or a reservation, with further changes."""
    due_keys = new.due_keys
    outdated = [key for key in _dependent_keys(current) if key not in due_keys]
    all_puts = [*puts, *((key, pack(new.name)) for key in due_keys)]
    return Write(
        current.key, current.stamp, row_version, new.packed(), all_puts, [*outdated, *deletes]
    )


def deletion(name: str, current: Row, row_version: int, deletes: Sequence[bytes] = ()) -> Write:
    """Return the write that deletes a schedule, and further rows."""
    all_deletes = [*_dependent_keys(current), input_key(name), *deletes]
    return Write(current.key, current.stamp, row_version, None, (), all_deletes)
