"""Turns the *effects* of a key's handlers into rows of its next write.

Effects are messages, jobs, events, and rows for the user's tables.

- A message goes straight into the inbox of its recipient.
- A plain submit goes into the *outbox*, which has the jobs that are still to be created.
- A *call* is a submit with options, an event for a job, or a cancel. Calls take effect in the key's
  order, so a plain submit becomes one while an earlier call may wait.

`head.sent_at` gives the messages and the calls of a key their order. It rises with each.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from holon_actors.persistence.rows import Stored, Submitted, entity_layouts, keys
from holon_actors.persistence.rows.entity_layouts import JobCall, SubmitCall, Then
from holon_actors.stored.core.rows import KeyRows, WriteNotes
from holon_actors.stored.core.tails import PAGE_EVENTS

if TYPE_CHECKING:
    from holon_actors.stored.new_effects import Effects, NewCall


def apply_effects(
    rows: KeyRows, effects: Effects, erased_count: int | None, keep: int | None
) -> None:
    """Add the effects of a checkpoint to the next write.

    `erased_count` is the number of its events that came before a `delete`, if there was one.
    `keep` is the class's `keep_events`.
    """
    notes = rows.open_notes()
    now = rows.now()
    head = rows.head
    for to, data, version, trace, seed in effects.messages:
        head.sent_at = max(now, head.sent_at + keys.TICK_S)
        message = Stored(data, head.sent_at, [*rows.name], version=version, trace=trace, seed=seed)
        message.is_from_stored_actor = not effects.is_of_entity
        for key, value in entity_layouts.delivery(to, message, rows.draw_suffix()):
            rows.put(key, value)
        notes.recipients[to] = None
    notes.message_count += len(effects.messages)
    for call in effects.calls:
        head.sent_at = max(now, head.sent_at + keys.TICK_S)
        _put_call(rows, notes, call)
    if effects.rows:
        rows.add_inserts(effects.rows)
    if effects.events or erased_count is not None:
        _change_history(rows, notes, effects.events, erased_count, keep)


def _put_call(rows: KeyRows, notes: WriteNotes, call: NewCall) -> None:
    """Put a call at the time `sent_at`. A plain submit goes into the outbox if it can."""
    sender = [*rows.name]
    position = keys.time(rows.head.sent_at) + rows.draw_suffix()
    job = call.job
    if job is not None and call.is_plain and not rows.has_calls:
        key = entity_layouts.OUTBOX + position
        value = Submitted(job.head.packed(), job.given.packed(), sender).packed()
        notes.jobs.append((key, value))
    else:
        key = rows.name.job_calls + position
        value = _encode_call(rows, call, sender)
        notes.calls.append((key, value))
        rows.note_new_call()
    rows.put(key, value)


def _encode_call(rows: KeyRows, call: NewCall, sender: list[str]) -> bytes:
    job = call.job
    if job is None:
        return JobCall(call.kind, sender, call.job_id, call.data, call.event_name).packed()
    job_head = job.head
    if call.then is not None:
        then = Then(call.then, rows.head.sent_at, call.is_typed)
        job_head = replace(job_head, has_typed_update=[*then])
    submit = SubmitCall(job_head.packed(), job.given.packed(), sender, call.times).packed()
    return JobCall("submit", sender, call.job_id, submit, "", rows.deleted_at).packed()


def _change_history(
    rows: KeyRows,
    notes: WriteNotes,
    events: list[bytes],
    erased_count: int | None,
    keep: int | None,
) -> None:
    newest = rows.last_event
    for data in events:
        newest += 1
        rows.head.events = newest
        rows.put(rows.name.history + keys.number(newest), data)
    notes.newest_event = newest
    notes.events += events
    if erased_count is not None:
        rows.remove_events(newest - len(events) + erased_count)
    if keep is not None:
        rows.remove_events(newest - keep)
        # A follower that keeps up gets these from the tail, even if the store never has them.
        del notes.events[: -max(keep, len(events), PAGE_EVENTS)]
    if erased_count is not None or keep is not None:
        notes.leaves_garbage |= rows.is_changed_since_write(rows.name.deleted_history)
