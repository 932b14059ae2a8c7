"""Finds the messages that stem from the start of an actor. `core.start_loops` has the rules."""

from __future__ import annotations

from typing import TYPE_CHECKING

from holon_actors.actors.kernel.cells.state import State
from holon_actors.actors.kernel.mailbox import is_own_message, tag_of
from holon_actors.actors.kernel.running import has_started
from holon_actors.actors.keyed.stored_messages import (
    AwaitSends,
    MembersChanged,
    TakeSnapshot,
)
from holon_actors.persistence.rows import Work
from holon_actors.stored.core.authors import Author, Origin
from holon_actors.stored.core.start_loops import StartLoop
from holon_actors.stored.inbox.wake import Wake

if TYPE_CHECKING:
    from holon_actors.stored.new_effects import Effects
    from holon_actors.stored.turns.instance import Instance


class StartWatch:
    """Follows the turns of one actor object, whose key has had a refusal before its load."""

    def __init__(self, instance: Instance, loop: StartLoop) -> None:
        self._instance = instance
        self._loop = loop

    def note_message(self, author: Author, message: object) -> None:
        """Note that the turn of a message from the mailbox begins."""
        loop = self._loop
        item = self._instance.cell.current_item
        if isinstance(message, Wake | AwaitSends):
            return  # Their work has turns of its own.
        is_repeated_hook = isinstance(message, MembersChanged) and message.has_same_members
        if is_repeated_hook or isinstance(message, TakeSnapshot):
            author.origin = Origin.START  # Each new actor object with followers gets these.
        elif is_own_message(item):
            author.origin = Origin.START if tag_of(item).is_from_start else Origin.OTHER
        elif author.reply is None and loop.tells.take(message, None):
            author.origin = Origin.TELL_OF_START
        else:
            author.origin = Origin.OUTSIDE
            self._note_outside_turn()

    def note_claim(self) -> None:
        """Note that a batch of transactions gets the key."""
        self._note_outside_turn()

    def note_work(self, author: Author, work: Work) -> None:
        """Note that the turn of a stored message or a reminder begins."""
        is_from_itself = work.reminder is None and work.stored.sender == [*self._instance.key.name]
        if is_from_itself and self._loop.has_sent(work.stored.data):
            author.origin = Origin.START
        else:
            author.origin = Origin.OUTSIDE
            self._note_outside_turn()

    def _note_outside_turn(self) -> None:
        if self._loop.has_progress:
            return
        # The turn gets nowhere if the table refuses an earlier change, such as that of `started`.
        self._instance.transactions.flush()
        self._instance.writes.hold(self._note_progress_if_stored, is_reply=False)

    def _note_progress_if_stored(self, error: BaseException | None) -> None:
        if error is None:
            self._loop.note_progress()

    def note_own_tell(self, author: Author | None, message: object) -> None:
        """Note that the actor tells itself a message. `author` is that of the open turn."""
        if self._is_for_start(author):
            self._loop.tells.add(message, None)

    def note_send(self, author: Author | None, effects: Effects | None) -> None:
        """Note that the actor has added a message to its effects, unless it is discarded."""
        if effects is None or not self._is_for_start(author):
            return
        message = effects.messages[-1]
        if message.to == self._instance.key.name:
            self._loop.note_send(message.data)

    def _is_for_start(self, author: Author | None) -> bool:
        cell = self._instance.cell
        is_starting = not has_started(cell) and cell.state is not State.STOPPING
        origin = Origin.OTHER if author is None else author.origin
        stems_from_start = is_starting or origin in (Origin.START, Origin.TELL_OF_START)
        return stems_from_start and self._loop.is_young(self._instance.key.hosted.clock())
