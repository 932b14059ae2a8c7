"""Decides the fate of each message that a key has lost because a SQL table has refused its write.

A refused write stores nothing, so its key closes, and loads again. The terms are those of
`core.authors`, `core.kept`, `core.suspects` and `core.start_loops`.

- Kept messages run again, as suspects. So do stored messages and reminders.
- If the write has just one possible cause, and that is not kept, it is the *culprit*. It alone gets
  the refusal: an ask at once, and a stored message or a reminder in its next attempt.
- So is work that is among the possible causes for the second time.
- All other callers only learn that the actor has restarted.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from holon_actors.actors.errors import ActorStopped
from holon_actors.actors.kernel.asks.reject import reject
from holon_actors.actors.kernel.mailbox import opened
from holon_actors.actors.keyed.waiting import Pending
from holon_actors.errors import RowRefused
from holon_actors.storage.store import TableBlocked
from holon_actors.stored.core.authors import Author, Origin
from holon_actors.stored.core.kept import Kept
from holon_actors.stored.core.key_row import KeyRow, PastRefusals
from holon_actors.stored.core.suspects import MessageSet

if TYPE_CHECKING:
    from holon_actors.stored.writes.key_state import StoredKey

_LOSS = "%s drops its unsaved changes, and loads again: %s"

_logger = logging.getLogger("holon_actors.durable")


def settle_refusal(
    key: StoredKey, row: KeyRow, past: PastRefusals, error: RowRefused, *, is_sure: bool
) -> ActorStopped:
    """Act on a refusal, and return the error for the outputs that still wait.

    `is_sure` is False if an attempt of the write has failed, and so may yet be applied.
    """
    withdrawn = _put_back_kept(key, row, past, is_sure=is_sure)
    for author in row.authors.list_sent():
        if author.work is not None:
            past.suspects.add_work(author.work, None)
    if isinstance(error, TableBlocked):
        assert key.services.tables is not None
        key.services.tables.look_soon()  # The host has to refuse the class.
        _logger.warning(_LOSS, key.address, error)
        return ActorStopped(key.address, "restarted", RuntimeError(str(error)))
    causes = row.authors.list_causes()
    kept_authors = {kept.author for kept in withdrawn}
    # Work stays in the store, so it would run for ever beside a pipe that is a possible cause too.
    causes = [cause for cause in causes if cause.is_suspect and cause.work is not None] or causes
    if is_sure and len(causes) == 1 and causes[0] not in kept_authors:
        is_reported = _blame(key, past, causes[0], error)
    else:  # If all possible causes run again, the true one then reports the refusal.
        repeated = [cause for cause in causes if cause in kept_authors or cause.work]
        is_reported = bool(causes) and repeated == causes
    if not is_reported:
        _logger.error(_LOSS, key.address, error)
    if withdrawn:
        past.loop.note_progress()  # Their next runs are their last.
    past.loop.note_refusal(error, key.hosted.clock())
    return ActorStopped(key.address, "restarted", error)


def _put_back_kept(key: StoredKey, row: KeyRow, past: PastRefusals, *, is_sure: bool) -> list[Kept]:
    """Hold the kept messages for the key's next actor, and return them."""
    host = key.hosted.host
    if host.has_lost(key.name.key):
        return []
    withdrawn = row.kept.withdraw_all()
    doubted_authors = set() if is_sure else set(row.authors.list_sent())
    messages = []
    for kept in withdrawn:
        messages.append(Pending(key.name.key, kept.message, kept.sender, kept.reply, kept.trace))
        past.suspects.messages.add(kept.message, kept.reply)
        if kept.author in doubted_authors:
            past.suspects.doubt(kept.message, kept.reply, key.expected_version)
        _drop_from_stash(key, kept.author)
    host.put_back(key.name.key, messages)
    return withdrawn


def _blame(key: StoredKey, past: PastRefusals, culprit: Author, error: RowRefused) -> bool:
    """Give the culprit its refusal. Return False if nobody learns of it."""
    culprit.refusal = error
    _drop_from_stash(key, culprit)
    if culprit.origin is Origin.OUTSIDE:
        past.loop.note_progress()
    elif culprit.origin is Origin.TELL_OF_START:
        _drop_tells_of_start(key, past.loop.tells)
    if culprit.work is not None:
        past.suspects.add_work(culprit.work, error)
        return True
    has_caller = culprit.reply is not None and not culprit.reply.done()
    reject(culprit.reply, error)
    return has_caller


def _drop_tells_of_start(key: StoredKey, tells: MessageSet) -> None:
    """Make dead letters of the unread tells that stem from a start."""
    if key.instance is not None:
        cell = key.instance.cell
        cell.reject_items(cell.extract_waiting(lambda item: tells.take(opened(item)[0], None)))


def _drop_from_stash(key: StoredKey, author: Author) -> None:
    """The stash goes to the key's next actor, which must not get this message from there."""
    if author.stashed_item is not None and key.instance is not None:
        key.instance.cell.extract_waiting(lambda item: item is author.stashed_item)


def begin_next_load(key: StoredKey, past: PastRefusals, row_version: int) -> None:
    """Note that a key is loaded again after a refusal. Raises `ConfigError` while it rests."""
    perhaps_stored = past.suspects.end_doubt(row_version)

    def is_perhaps_stored(pending: Pending) -> bool:
        is_found = perhaps_stored.take(pending.message, pending.reply)
        return is_found and past.suspects.messages.take(pending.message, pending.reply)

    host = key.hosted.host
    host.reject_held(key.name.key, is_perhaps_stored)
    # The other messages have been dropped meanwhile, as when their callers have left.
    held = [(pending.message, pending.reply) for pending in host.slots[key.name.key].held or ()]
    past.suspects.messages.keep_only(held)
    past.loop.tells.keep_only(held)
    past.loop.begin_load(key.address, key.hosted.clock())
