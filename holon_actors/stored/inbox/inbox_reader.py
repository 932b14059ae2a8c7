"""Reads the stored messages of one key, as `core.inbox` decides.

The reads belong to the key and not to its actor, and no nudge enters a mailbox. The actor gets one
wake of its own, which stands for all nudges and all due messages. A key without an actor reads
first, and starts one only for a message. Otherwise `started` could store a deleted key again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING

from holon_actors.errors import ConfigError
from holon_actors.storage.store import Snapshot
from holon_actors.stored.core.inbox import InboxRead
from holon_actors.stored.inbox.wake import Wake

if TYPE_CHECKING:
    from holon_actors.stored.writes.key_state import StoredKey

STORE_WAIT_S = 5.0  # The actor's other messages wait this long at most for a read or a write.


class InboxReader:
    """A key has this from its first sign of a stored message."""

    __slots__ = (
        "_held_wakes",
        "_is_saving",
        "_key",
        "_reading",
        "_stash",
        "_wait_ends_at",
        "_waiter",
        "inbox",
    )

    def __init__(self, key: StoredKey) -> None:
        self.inbox = key.writes.rows.open_inbox()
        self._key = key
        self._is_saving = False  # The next read waits for the key's write.
        self._reading: asyncio.Future[Snapshot] | None = None
        self._wait_ends_at = 0.0  # Nothing waits for that read after this time.
        self._waiter: asyncio.Future[None] | None = None
        self._held_wakes: list[Wake] = []  # These were noted while the key had no actor.
        self._stash = (b"", 0.0)  # The message that was stashed last, and when that first happened.

    # --- notices ---

    def note(self, wake: Wake) -> None:
        """Note a wake, and read if that is of use."""
        if wake.marker and not self.was_held(wake):
            is_new_loose_marker = self.inbox.note_notice(wake.marker)
            key = self._key
            if is_new_loose_marker and key.instance and key.instance.stashed:
                # If a command has dropped the stashed message, the store rejects this write.
                key.writes.rows.touch()
                key.write()
        self.advance()

    def was_held(self, wake: Wake) -> bool:
        """Return whether a wake has been noted while the key had no actor."""
        return any(wake is held for held in self._held_wakes)

    def note_held(self, wakes: Iterable[Wake]) -> None:
        """Note the wakes that wait for an actor. Each counts once, however often it is shown."""
        wakes = list(wakes)
        for wake in wakes:
            self.note(wake)
        self._held_wakes = wakes

    def advance(self) -> None:
        """Delete the markers that have served, and begin a read if one is needed."""
        key = self._key
        if key.error is not None:
            return
        inbox = self.inbox
        rows = key.writes.rows
        is_held_up = rows.is_held_up
        if inbox.loose_markers:
            self._delete_markers(is_held_up=is_held_up)
        failed_key = rows.failed_message_key
        if is_held_up or self._is_saving or not inbox.needs_read(failed_key):
            return
        if key.writes.is_saved:
            inbox.note_saved()
        if inbox.must_save_first:
            self._is_saving = True
            key.writes.hold(self._end_save)
            return
        states = key.states
        read = inbox.begin_read(failed_key)
        self._wait_ends_at = states.clock() + STORE_WAIT_S
        self._reading = states.reads.read(*read.ranges)
        self._reading.add_done_callback(
            partial(self._end_read, read), context=states.system._context
        )

    def _delete_markers(self, *, is_held_up: bool) -> None:
        rows = self._key.writes.rows
        served_markers = self.inbox.take_served_markers(is_held_up=is_held_up)
        surplus_markers = self.inbox.take_surplus_markers()
        if surplus_markers:
            rows.put_inbox_marker()
        if served_markers or surplus_markers:
            # If a command has left the marker, the store rejects this write, which shows the drop.
            for marker in (*served_markers, *surplus_markers):
                rows.put(marker, None)
            self._key.write()

    def _end_save(self, error: BaseException | None) -> None:
        self.inbox.note_saved()
        self._is_saving = False
        # This runs within the key's write, which must not begin another one.
        system = self._key.states.system
        system.loop.call_soon(self.advance, context=system._context)

    def _end_read(self, read: InboxRead, reading: asyncio.Future[Snapshot]) -> None:
        key = self._key
        if reading is self._reading:
            self._reading = None
        if read is self.inbox.read and key.error is None:
            self._take_page(read, reading.result())
        if self._waiter is not None:
            self._end_wait()
        else:
            self.wake_if_due()

    def _take_page(self, read: InboxRead, snapshot: Snapshot) -> None:
        key = self._key
        try:
            self.inbox.end_read(*snapshot.rows)
        except ConfigError as error:
            key.report_damaged_message(error)
            return
        page = self.inbox.page
        if read.failed_key and not (page and page[0].key == read.failed_key):
            key.writes.rows.forget_failure()  # An operator has dropped the message.
            key.write()
        self.advance()

    # --- the actor ---

    @property
    def is_worth_waiting(self) -> bool:
        """True while a read is in flight that may end soon."""
        states = self._key.states
        is_in_time = self._reading is not None and states.clock() < self._wait_ends_at
        return is_in_time and states.connection.failure is None

    async def wait_for_read(self) -> None:
        """Wait for the read in flight, so that no later ask overtakes its messages."""
        if not self.is_worth_waiting:
            return
        states = self._key.states
        loop = states.system.loop
        self._end_wait()  # An actor may have started while the key waited without one.
        waiter = self._waiter = loop.create_future()
        timer = loop.call_later(self._wait_ends_at - states.clock(), self._give_up_waiting)
        try:
            await waiter
        finally:
            timer.cancel()
            if self._waiter is waiter:
                self._waiter = None

    def _give_up_waiting(self) -> None:
        self._wait_ends_at = 0.0
        self._end_wait()

    def _end_wait(self) -> None:
        waiter = self._waiter
        self._waiter = None
        if waiter is not None and not waiter.done():
            waiter.set_result(None)

    def note_stash(self, message_key: bytes) -> float:
        """Return since when a message is stashed. `unstash_all` and a restart do not reset that."""
        if self._stash[0] != message_key:
            self._stash = (message_key, self._key.states.clock())
        return self._stash[1]

    def wake_if_due(self) -> None:
        """Have the due work handled, after the messages that wait in the mailbox.

        A key that moves leaves it to its next host.
        """
        key = self._key
        instance = key.instance
        if instance is None or instance.stashed is not None or key.error is not None:
            return
        host = key.states.host
        if not key.states.allows_work:
            return
        if key.writes.rows.find_runnable() is None or not host.ownership.accepts(key.name.key):
            return
        if instance.cell.stop_reason is None:
            instance.post_own_wake()
        else:
            host.take_tell(key.name.key, Wake(), None)  # This waits for the next actor.
