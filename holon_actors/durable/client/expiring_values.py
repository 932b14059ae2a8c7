"""Named values in a store that belong to no job, such as the results of Celery's tasks.

    v c NAME          a value: its format, its data, when it was written, and when it expires
    v c NAME MEMBER   a value that belongs to that one, as a task's result belongs to its chord

Each value has an expiry row, by which any engine deletes it. A write is a compare-and-set: it takes
the `Entry` that a read has returned, and is rejected if the value has changed since.

All methods block. They use the calling thread while the store's connection is free and working,
and otherwise an event loop, which connects and retries.
"""

import os
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, NamedTuple, TypeVar

from holon_actors.durable.client.job_client import JobClient
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import Head, expiry_key, expiry_of, keys, pack, unpack
from holon_actors.storage.store import ABSENT, BlockingConnection, Range, Row, Snapshot, Write

_PREFIX = b"vc"
_NAMES_PER_READ = 500

T = TypeVar("T")
_AsyncCall = Callable[[], Coroutine[Any, Any, Any]]


class Entry(NamedTuple):
    """A value as it was read. Its `data` is None if there is none. Times are the store's."""

    key: bytes
    read_at: float
    stamp: int = ABSENT
    data: Any = None
    written_at: float = 0.0
    expires_at: float = 0.0


class ExpiringValues:
    """The values in the store of a client. `run` calls an async function on an event loop."""

    def __init__(self, client: JobClient, run: Callable[[_AsyncCall], Any]) -> None:
        self._client = client
        self._run = run

    def get(self, name: str) -> Entry:
        """Read a value."""
        (entry,) = self._entries([_key_of(name)])
        return entry

    def get_with_member(self, name: str, member: str) -> list[Entry]:
        """Read a value and one of its members."""
        return self._entries([_key_of(name), _key_of(name) + keys.text(member)])

    def get_with_jobs(self, prefix: str, job_ids: Sequence[str]) -> list[tuple[Entry, Head | None]]:
        """For each id, read the value named `prefix + id`, and the job with that id."""
        pairs = []
        for start in range(0, len(job_ids), _NAMES_PER_READ):
            ranges = []
            for job_id in job_ids[start : start + _NAMES_PER_READ]:
                ranges += [keys.only(_key_of(prefix + job_id)), keys.only(keys.head(job_id))]
            snapshot = self._read(ranges)
            for index in range(0, len(ranges), 2):
                value_rows, job_rows = snapshot.rows[index : index + 2]
                head = Head.of(job_rows[0].value) if job_rows else None
                pairs.append((_entry_of(ranges[index].start, value_rows, snapshot.now), head))
        return pairs

    def members(self, name: str) -> list[Entry]:
        """Read all members of a value."""
        key = _key_of(name)
        snapshot = self._read([keys.under(key)])
        rows = [row for row in snapshot.rows[0] if row.key != key]
        return [_entry_of(row.key, [row], snapshot.now) for row in rows]

    def replace(
        self, entry: Entry, data: Any, keep_s: float, new_member: tuple[Entry, Any] | None = None
    ) -> Entry | None:
        """Write plain data, and with it that of a new member, and return the new entry. Returns
        None, and writes nothing, if the value has changed since `entry` was read.
        """
        expires_at = entry.read_at + keep_s
        puts = dict([expiry_of(entry.key, expires_at)])
        if new_member is not None:
            member, member_data = new_member
            puts[member.key] = pack(member_data, entry.read_at, expires_at)
            puts.update([expiry_of(member.key, expires_at)])
        deletes = []
        if entry.stamp != ABSENT and _expiry_key_of(entry) not in puts:
            deletes.append(_expiry_key_of(entry))
        value = pack(data, entry.read_at, expires_at)
        stamp = _new_stamp()
        if not self._write(Write(entry.key, entry.stamp, stamp, value, [*puts.items()], deletes)):
            return None
        return Entry(entry.key, entry.read_at, stamp, data, entry.read_at, expires_at)

    @staticmethod
    def absent(name: str, now: float) -> Entry:
        """Return the entry with which `replace` creates a value without a read."""
        return Entry(_key_of(name), now)

    def put(self, name: str, data: Any, keep_s: float) -> None:
        """Write plain data, whatever the value has been."""
        while not self.replace(self.get(name), data, keep_s):
            pass

    def delete(self, name: str, members: Sequence[Entry] = ()) -> None:
        """Delete a value, if it exists, together with these members."""
        member_keys = [member.key for member in members] + list(map(_expiry_key_of, members))
        while True:
            entry = self.get(name)
            if entry.stamp == ABSENT:
                return
            deletes = [_expiry_key_of(entry), *member_keys]
            if self._write(Write(entry.key, entry.stamp, _new_stamp(), None, (), deletes)):
                return

    def _entries(self, row_keys: Sequence[bytes]) -> list[Entry]:
        snapshot = self._read([keys.only(key) for key in row_keys])
        rows_by_key = zip(row_keys, snapshot.rows, strict=True)
        return [_entry_of(key, rows, snapshot.now) for key, rows in rows_by_key]

    def _read(self, ranges: Sequence[Range]) -> Snapshot:
        async def read_on_loop() -> Snapshot:
            connection = self._client._jobs.connection
            async with connection.time_limit():
                return await connection.read(ranges)

        snapshot = self._in_this_thread(lambda connection: connection.read(ranges, ()))
        return snapshot or self._run(read_on_loop)

    def _write(self, write: Write) -> bool:
        async def write_on_loop() -> bool:
            connection = self._client._jobs.connection
            async with connection.time_limit():
                if await connection.write(write):
                    return True
                # The attempt in the caller's thread may have been applied, although it failed.
                (row,) = await connection.get([write.key])
                return row is not None and row.stamp == write.stamp

        response = self._in_this_thread(lambda connection: connection.commit_one(write))
        if response is None:
            return bool(self._run(write_on_loop))
        is_applied, _ = response
        return is_applied

    def _in_this_thread(self, operation: Callable[[BlockingConnection], T]) -> T | None:
        run_here = getattr(self._client._used_store, "run_here", None)
        return None if run_here is None else run_here(operation)


async def read_values(connection: StoreConnection, names: Sequence[str]) -> list[Any]:
    """Return the data of some values, and None for each that is missing."""
    rows = await connection.get(list(map(_key_of, names)))
    return [None if row is None else _entry_of(row.key, [row], 0.0).data for row in rows]


def _new_stamp() -> int:
    return int.from_bytes(os.urandom(8)) >> 1 or 1


def _key_of(name: str) -> bytes:
    return _PREFIX + keys.text(name)


def _expiry_key_of(entry: Entry) -> bytes:
    return expiry_key(entry.key, entry.expires_at)


def _entry_of(key: bytes, rows: Sequence[Row], now: float) -> Entry:
    if not rows:
        return Entry(key, now)
    data, written_at, expires_at, *_ = unpack(rows[0].value)
    return Entry(key, now, rows[0].stamp, data, written_at, expires_at)
