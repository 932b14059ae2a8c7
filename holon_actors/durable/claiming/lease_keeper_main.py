"""The program of the lease keeper, a child process that extends an engine's lease when it is late.

The *lease* is a row that says until when the engine counts as alive. The engine renews its lease
itself while it can, so this process mostly sleeps. It is run by its path and without `site`, and
imports the store only when it needs it.

It changes nothing but the expiry of a row that exists. If another engine has deleted the lease, the
keeper leaves it deleted, so that the engine finds out that its jobs may have been taken over. Each
extension gives the row a new *row version*, the number that a write has to match. So the store
rejects an outdated renewal that the engine has prepared before it was blocked.
"""

# ruff: noqa: PLC0415  # imports are late to keep the sleeping process small

from __future__ import annotations

import json
import mmap
import os
import select
import signal
import sys
import time
from _thread import start_new_thread

TYPE_CHECKING = False  # This avoids the import of `typing`.
if TYPE_CHECKING:
    from holon_actors.storage.store import Store

# An engine that shows no sign of life for this long counts as hung, and loses its lease.
SILENCE_MAX_S = 300.0
# A gap in the renewals of this share of a lease counts as an outage of the store, in which other
# engines may have missed their renewals too.
OUTAGE = 0.6
# The keeper steps in after this share of a lease. The engine itself renews after 0.25. The sum of
# `_LATE` and `OUTAGE` must stay below 1.
_LATE = 0.3
# With a shorter lease the store is imported at the start, as there may be no time for it later.
_SHORT_LEASE_S = 8.0
_RETRY_S = 0.2  # The wait before the next try if the lease cannot or must not be extended.
_PARENT_CHECK_S = 2.0  # The time between two checks that the engine's process exists.

# The indexes of the times in the shared memory, by `time.monotonic`. Each has one writer.
ALIVE_AT = 0  # The engine writes when its event loop last got a response from the store.
RENEWED_AT = 1  # The engine writes when its last renewal started.
EXTENDED_AT = 2  # The keeper writes when its last extension started.
RECOVERED_AT = 3  # The keeper writes when an extension last ended an outage.
SHARED_BYTES = 4 * 8


def seconds_until_due(now: float, alive_at: float, written_at: float, lease_s: float) -> float:
    """Return how long the keeper sleeps before it checks again, or 0 if it extends the lease."""
    if now - alive_at > SILENCE_MAX_S:
        return _RETRY_S
    return max(written_at + _LATE * lease_s - now, 0.0)


def renewal_report(lease_s: float) -> str:
    """Return the line from which the supervisor of a process learns of a renewal."""
    return f"lease {lease_s} {SILENCE_MAX_S}"


class Keeper:
    """Extends the lease in the row `key`. `until_at` is the index of the expiry among the row's
    values. Each extension is reported to the pipe `watchdog`.
    """

    def __init__(
        self,
        *,
        parent: int,
        shared: int,
        address: str,
        key: str,
        until_at: int,
        lease_s: float,
        watchdog: int | None = None,
    ) -> None:
        self._watchdog = watchdog
        self._parent = parent
        self._times = memoryview(mmap.mmap(shared, SHARED_BYTES)).cast("d")
        self._address = address
        self._key = bytes.fromhex(key)
        self._until_at = until_at
        self._lease_s = lease_s
        self._store: Store | None = None

    def run(self) -> None:
        """Extend the lease whenever it is due, while the parent lives."""
        if self._lease_s < _SHORT_LEASE_S:
            self._opened_store()
        while True:
            delay_s = seconds_until_due(
                time.monotonic(), self._times[ALIVE_AT], self._written_at(), self._lease_s
            )
            if delay_s > 0:
                time.sleep(min(delay_s, SILENCE_MAX_S))
            elif os.getppid() != self._parent:
                return
            elif self._is_parent_stopped() or not self._try_to_extend():
                time.sleep(min(_RETRY_S, self._lease_s / 10))

    def _written_at(self) -> float:
        return max(self._times[RENEWED_AT], self._times[EXTENDED_AT])

    def _is_parent_stopped(self) -> bool:
        import psutil

        try:
            return bool(psutil.Process(self._parent).status() == psutil.STATUS_STOPPED)
        except psutil.Error:
            return False

    def _opened_store(self) -> Store:
        from holon_actors.storage.addresses import reopen

        if self._store is None:
            self._store = reopen(self._address)
        return self._store

    def _try_to_extend(self) -> bool:
        import asyncio

        from holon_actors.errors import ConfigError
        from holon_actors.storage.store import StoreFailure

        try:
            return asyncio.run(self._extend(self._opened_store()))
        except StoreFailure, ConfigError:  # the engine meets the same error, and logs it
            return False

    async def _extend(self, store: Store) -> bool:
        """Extend the lease. Returns False if there is none."""
        import msgpack

        from holon_actors.storage.store import Range, Write

        while True:
            started = time.monotonic()
            snapshot = await store.read([Range(self._key, self._key + b"\x00")])
            if not snapshot.rows[0]:
                return False
            row = snapshot.rows[0][0]
            values = msgpack.unpackb(row.value, unicode_errors="surrogatepass")
            values[self._until_at] = snapshot.now + self._lease_s
            value = msgpack.packb(values, unicode_errors="surrogatepass")
            row_version = int.from_bytes(os.urandom(8)) >> 1 or 1
            (is_applied,) = await store.commit([Write(row.key, row.stamp, row_version, value)])
            if is_applied:
                self._note_extension(started)
                return True

    def _note_extension(self, started: float) -> None:
        """Report an extension to the engine and to the watchdog. It has begun at `started`."""
        now = time.monotonic()
        if now - self._written_at() > OUTAGE * self._lease_s:
            # This time is written first, because the engine may read between the two writes.
            self._times[RECOVERED_AT] = now
        self._times[EXTENDED_AT] = started
        if self._watchdog is not None:
            from contextlib import suppress

            with suppress(OSError):  # the supervisor is suspended, or has died
                os.write(self._watchdog, f"{renewal_report(self._lease_s)}\n".encode())


def _exit_with(parent: int) -> None:
    """Exit when standard input is closed, or the parent is gone. Forks of the parent may keep the
    input open, so the parent's process id is checked too.
    """
    while os.getppid() == parent and not select.select([0], [], [], _PARENT_CHECK_S)[0]:
        pass
    os._exit(0)


def main() -> None:
    """Read the settings from the first line of the input, and run until the parent exits."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)  # the engine needs its lease while it drains
    settings = json.loads(sys.stdin.buffer.readline())
    sys.path[:] = settings.pop("path")
    start_new_thread(_exit_with, (settings["parent"],))
    Keeper(**settings).run()


if __name__ == "__main__":
    main()
