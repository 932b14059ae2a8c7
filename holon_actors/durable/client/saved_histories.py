"""Saves the history of a job to a file, and loads it.

A *history* has the job's own row (its *head*), its input, the *records* of its steps, and its
outcome. A large result of a step has a row of its own. Child jobs are not part of a history, apart
from their outcomes: a job may have any number of them, and each replays on code of its own.
"""

import asyncio
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from holon_actors.durable.client.history_format import History, history_text, parse_history
from holon_actors.durable.client.outcomes import not_found
from holon_actors.errors import ConfigError
from holon_actors.persistence.batches import split_by_size
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import Head, JobRecord, keys
from holon_actors.storage.store import Range, Row
from holon_actors.typed_values.setting_checks import require
from holon_actors.util.atomic_files import replace_file

# A page of results ends once it has this many bytes.
_PAGE_BYTES = 2_000_000
_PAGE_ROWS = 256
# The size that is assumed for a large result of version 0.2.0, which recorded no sizes.
_UNKNOWN_SIZE = 500_000
# The suffixes of the files of a SQLite store, which an export must not overwrite.
_STORE_SUFFIXES = ("", "-wal", "-shm")


def history_path(setting: str, path: Any) -> Path:
    """Return an argument as a `Path`. Raises `ConfigError` if it is none."""
    text = os.fspath(path) if isinstance(path, str | os.PathLike) else None
    require(setting, path, isinstance(text, str) and text != "" and "\0" not in text, "a path")
    return Path(path)


async def export_job(
    connection: StoreConnection,
    job_id: str,
    path: str | os.PathLike[str],
    timeout_s: float | None = None,
) -> History:
    """Write a job's history to a file, and return it. `timeout_s` limits each read of the store.

    Raises `JobNotFound`, and `ConfigError` if the file cannot be written.
    """
    file = history_path("export(path)", path)
    try:
        target = _target_of(file, os.fspath(path), connection.store.name)
    except OSError as error:
        raise _unwritable(file, _reason_of(error)) from error
    history = await read_history(connection, job_id, timeout_s)
    try:
        pieces = map(str.encode, history_text(history))
        await asyncio.to_thread(replace_file, target, pieces, is_private=True)
    except OSError as error:
        raise _unwritable(file, _reason_of(error)) from error
    return history


def load_history(file: Path) -> History:
    """Return the history in a file. Raises `ConfigError`."""
    try:
        return parse_history(file.read_bytes())
    except (OSError, ConfigError) as error:
        reason = _reason_of(error) if isinstance(error, OSError) else error
        raise ConfigError(f"cannot read the saved history {str(file)!r}: {reason}") from None


# --- the store ---


async def read_history(
    connection: StoreConnection, job_id: str, timeout_s: float | None = None
) -> History:
    """Return the rows that a job had at one moment. Raises `JobNotFound`."""
    async with connection.time_limit(job_id, timeout_s):
        await connection.catch_up(job_id)
    reader = _Reader(connection, job_id, timeout_s)
    rows = await reader.in_pages() or await reader.at_once()
    by_key = {row.key: row.value for row in rows}
    if keys.head(job_id) not in by_key:
        raise not_found(job_id)
    head = Head.of(by_key[keys.head(job_id)])
    if head.is_being_deleted or keys.job_input(job_id) not in by_key:
        raise not_found(job_id)
    takes_secrets = await reader.read([keys.only(keys.SECRET_FLOWS + keys.text(head.flow))])
    return History(head, by_key, bool(takes_secrets))


class _Reader:
    """Reads the rows of one job, with a time limit for each read."""

    def __init__(self, connection: StoreConnection, job_id: str, timeout_s: float | None) -> None:
        self._connection = connection
        self._job_id = job_id
        self._timeout_s = timeout_s
        single = (keys.head(job_id), keys.job_input(job_id), keys.outcome(job_id))
        self._without_results = [*map(keys.only, single), keys.under(keys.records(job_id))]

    async def read(self, ranges: Sequence[Range]) -> list[Row]:
        async with self._connection.time_limit(None, self._timeout_s):
            snapshot = await self._connection.read(ranges)
        return [row for rows in snapshot.rows for row in rows]

    async def in_pages(self) -> list[Row] | None:
        """Read the large results a few at a time, so that no read occupies the store for long.
        Returns None if the job has meanwhile changed the record of such a result.
        """
        rows = await self.read(self._without_results)
        records = keys.records(self._job_id)
        results = keys.results(self._job_id)
        record_rows = [row for row in rows if row.key.startswith(records)]
        large = [row for row in record_rows if JobRecord.of(row.value).is_large]
        for page in split_by_size(large, _size_of_result, _PAGE_BYTES, _PAGE_ROWS):
            row_keys = [row.key for row in page] + [
                results + row.key[len(records) :] for row in page
            ]
            reread = await self.read([keys.only(key) for key in row_keys])
            if reread[: len(page)] != page:
                return None
            rows += reread[len(page) :]
        return rows

    async def at_once(self) -> list[Row]:
        return await self.read([*self._without_results, keys.under(keys.results(self._job_id))])


def _size_of_result(row: Row) -> int:
    return JobRecord.of(row.value).size or _UNKNOWN_SIZE


# --- the file ---


def _target_of(file: Path, spelled: str, store_name: str) -> Path:
    """Return the file to replace. For a symbolic link that is its target, so the link stays."""
    target = Path(os.path.realpath(file))
    if spelled.endswith(os.sep) or file.is_dir():
        raise _unwritable(file, "it is a directory; add a file name")
    if file.exists() and not file.is_file():
        raise _unwritable(file, "it is not a regular file")
    if not target.parent.is_dir():
        raise _unwritable(file, f"there is no directory {str(target.parent)!r}")
    if str(target) in [os.path.realpath(store_name) + suffix for suffix in _STORE_SUFFIXES]:
        raise _unwritable(file, "it is the store")
    return target


def _unwritable(file: Path, reason: str) -> ConfigError:
    return ConfigError(f"cannot write the history to {str(file)!r}: {reason}")


def _reason_of(error: OSError) -> str:
    return (error.strerror or str(error)).lower()
