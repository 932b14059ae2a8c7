"""Carries out what `core.transactions` decides for one actor object.

A *checkpoint* gives the state's bytes to the key's writes, and a *flush* makes one if anything may
have changed. An *item* is an event or a broadcast for the key's followers. It is *covered* once a
checkpoint has the state that it has seen. A *gap* is an item that has them take a new snapshot.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import ActorStopped
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.cells.state import State
from holon_actors.actors.kernel.handlers import is_declared_error
from holon_actors.actors.kernel.reasons import Undone

if TYPE_CHECKING:
    from holon_actors.stored.turns.instance import Instance
    from holon_actors.stored.writes.recorder import Recorder

_GAP = b""

_logger = logging.getLogger("holon_actors.durable")


class TurnShell:
    """The core's `Shell`. `recorder` has the state of the actor object."""

    __slots__ = ("_instance", "_is_flush_planned", "dump", "write")

    def __init__(self, instance: Instance, recorder: Recorder) -> None:
        self._instance = instance
        self._is_flush_planned = False
        # As methods, these two would cost each message a call.
        self.dump: Callable[[], bytes] = recorder.dump
        self.write = instance.write

    def use_recorder(self, recorder: Recorder) -> None:
        """Note that the actor object has been replaced."""
        self.dump = recorder.dump

    # --- checkpoints ---

    def apply_entries(self) -> None:
        """Give the next write the entries of each `StoredDict` that have changed."""
        self._instance.recorder.apply_entries(self._instance.writes.rows)

    def get_row(self) -> tuple[object, ...] | None:
        """Return the values of the key's columns, as of the last `dump`."""
        return self._instance.recorder.row

    def is_default_generated(self) -> bool:
        """Return whether a default state has a value that the next one may not have."""
        return self._instance.key.hosted.codec.defaults.are_in_new_state

    def flush_soon(self) -> None:
        """Flush in the next iteration of the event loop."""
        if not self._is_flush_planned:
            self._is_flush_planned = True
            system = self._instance.cell.system
            system.loop.call_soon(self._flush_as_planned, context=system._context)

    def _flush_as_planned(self) -> None:
        self._is_flush_planned = False
        self._instance.transactions.flush()

    def flush_at_interval(self) -> None:
        """Flush at the end of the present interval of `save_every`."""
        key = self._instance.key
        key.services.interval.add(key)

    # --- items for followers ---

    def show(self, data: bytes) -> None:
        """Give an item to the key's followers, once the state that it has seen is stored."""
        instance = self._instance
        transactions = instance.transactions
        # A start has put a gap into the feed, and no snapshot comes before its end.
        is_starting = instance.cell.state in (State.STARTING, State.RESTARTING)
        if instance.feed is None or is_starting or transactions.error is not None:
            return
        if instance.writes.has_generated_default and data != _GAP:
            transactions.note_shown()
        if transactions.is_strict:
            instance.feed.add(data)
            transactions.hold_items()
        else:
            instance.feed.add_at_once(data)

    def show_gap(self) -> None:
        """Send all followers for a new snapshot."""
        self.show(_GAP)

    def cover_items(self) -> None:
        """Let the items so far leave once the store has the checkpoints so far."""
        instance = self._instance
        if instance.feed is None:
            return
        if instance.key.is_in_doubt and instance.writes.is_saved:
            instance.writes.rows.touch()  # The items are all that this key has in a joint write.
        instance.feed.cover(instance.writes)

    def drop_items(self) -> None:
        """Drop the items that no checkpoint covers."""
        if self._instance.feed is not None:
            self._instance.feed.note_undo()

    # --- failures ---

    def restart(self, message: Any, error: BaseException) -> BaseException:
        """Have the actor restart after an error. Return the error for its other callers."""
        cell = self._instance.cell
        if cell.stop_reason is None:
            cell.lifecycle.take_when_free(partial(self._fail_actor, message, error))
        return ActorStopped(self._instance.key.address, "restarted", error)

    def _fail_actor(self, message: Any, error: BaseException) -> None:
        cell = self._instance.cell
        if cell.instance is not self._instance.actor or cell.state is not State.RUNNING:
            return  # The kernel has restarted the actor for the same error.
        cls = cell.actor_class
        if isinstance(error, Exception) and (cls._holon_is_entity or type(error) is Undone):
            self._replace_quietly(message, error)
            return
        failure = error
        if not isinstance(error, Exception) or is_declared_error(cls, message, error):
            failure = RuntimeError(
                f"the restart undoes what was changed in the state before {error!r:.200}; let a"
                " handler check first, and then change"
            )
            failure.__cause__ = error
        cell.failures.fail_after_handler(failure, (message, None, None))

    def _replace_quietly(self, message: Any, error: Exception) -> None:
        """End the actor object without its supervisor, so without a log, a limit or a backoff."""
        actor = self._instance.actor
        cell = self._instance.cell
        if actor._holon_is_entity and actor._has_started_hook and not cell.depth:
            self._instance.show_stored_state()
            Actor.stop(actor)  # The hook must not run before a message needs it.
        else:
            cell.lifecycle.await_decision()
            cell.failures.restart(error, message, 0.0)

    def report_failure(self, message: Any, error: BaseException) -> None:
        """Show the error of a turn to a test or a simulation."""
        self._instance.key.report_failure(type(message).__name__, error)

    def report_unstorable(self, error: BaseException) -> None:
        """Log that changes are dropped, as the state cannot be serialized."""
        text = "%s drops the changes since its last save, as its state cannot be stored: %s"
        _logger.error(text, self._instance.key.address, error)
