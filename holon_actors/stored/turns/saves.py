"""What `save`, `reply` and `defer_reply` do in a hosted actor.

Each has somebody wait for the store before the handler has ended. That takes a *checkpoint*, which
gives the state as it is to the key's next write. No later exception undoes that.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.mailbox import Envelope, opened
from holon_actors.actors.kernel.message import get_shown_class
from holon_actors.persistence.errors import StoreUnavailable
from holon_actors.stored.turns.outputs import HeldReply, settle

if TYPE_CHECKING:
    from holon_actors.stored.turns.instance import Instance


async def save(instance: Instance) -> None:
    """Make a checkpoint, and wait until it is stored. A task first waits for the open turn."""
    transactions = instance.transactions
    saved = instance.cell.system.loop.create_future()
    is_beside_turn = not instance.is_in_waiting_turn()
    work_turn = None if is_beside_turn else instance.work_turn
    if work_turn is not None and transactions.has_changes():
        work_turn.note_saved_changes()
    release = partial(settle, saved)
    transactions.save(release, is_beside_turn=is_beside_turn)
    if work_turn is not None and work_turn.has_saved_changes:
        await saved  # The write would outlast a time limit, and the retry would count twice.
        return
    try:
        async with instance.key.hosted.connection.time_limit():
            await saved
    except StoreUnavailable as error:
        if transactions.is_waiting_for_turn(release):
            error.args = (_explain_waiting_save(instance),)
        raise


def _explain_waiting_save(instance: Instance) -> str:
    message, *_ = opened(instance.cell.current_item)
    handled = get_shown_class(message).__name__
    return (
        f"save() in a task of {instance.key.address} has waited too long for the handler of"
        f" {handled}, which has unsaved changes; let that handler call save before it waits"
    )


def reply_early(instance: Instance, envelope: Envelope, value: Any) -> None:
    """Reply to the current message, once the state that the reply has seen is stored."""
    transactions = instance.transactions
    note_reply(instance, value)
    ask_turn = instance.ask_turn
    if ask_turn is not None:  # An ask with an id stores its reply, for a duplicate.
        value = ask_turn.set_reply(value)
    hold = transactions.hold
    if transactions.is_strict and not transactions.is_held:
        transactions.checkpoint()
        hold = partial(instance.hold_early_reply, envelope)
    HeldReply(instance.cell, envelope, hold, partial(note_reply, instance)).send(value)


def make_deferred_reply(instance: Instance, envelope: Envelope) -> HeldReply:
    """Return what replies to the current message later, and then waits for the store."""
    hold = instance.transactions.hold
    return HeldReply(instance.cell, envelope, hold, partial(note_reply, instance))


def note_reply(instance: Instance, value: Any) -> None:
    """Have the next checkpoint store the generated defaults that a reply may show."""
    instance.recorder.decode_shown(value)
    if instance.writes.has_generated_default and value is not None:
        instance.transactions.note_shown()
