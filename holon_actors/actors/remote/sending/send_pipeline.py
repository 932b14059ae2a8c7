"""Pipelining of `send`: decides which messages go without waiting for their acceptance.

`send` waits until the actor's node has accepted the message. That takes a round trip, and a sender
in a loop would do little but wait. Each reply therefore grants capacity for more messages, and the
sends that follow at once use it: they return as soon as their message is on its way. When the
capacity is used up, the next send first waits until all of them are accepted. That grants new
capacity.

- Only sends of one *row* go ahead: sends by one task, without an iteration of the event loop
  between the return of one and the start of the next. A send on its own always waits.
- The first sends of a row wait too. A program that goes on after a few sends can rely on their
  acceptance.
- Capacity that is not used in the same iteration expires, as other senders may have taken it.

Senders are opaque objects, compared by identity.
"""

from dataclasses import dataclass
from typing import Any

# The most messages to grant with one reply. More would save little, and the event loop does not
# run while a sender uses them.
AHEAD_MAX = 256
# The number of sends of a row that wait before the first goes ahead.
_WAITING = 8


@dataclass(slots=True, eq=False, repr=False)
class SendPipeline:
    """The sends through one reference. A message may go ahead if there are `free_slots`, and
    `sender` is its sender.
    """

    conversation: Any = None  # the `Conversation` with the peer that carries the messages
    number: int = 0  # the peer knows this pipeline by this number
    sender: object = None  # the sender whose send has returned in this iteration of the event loop
    _row: int = 0  # the number of sends in that sender's row
    free_slots: int = 0  # how many more messages that sender may send ahead
    ahead: int = 0  # how many messages were ever sent ahead
    _confirmed: int = 0  # how many of those have a known outcome; never more than `ahead`

    @property
    def unconfirmed(self) -> bool:
        """True if the outcome of a message that was sent ahead is not known."""
        return self.ahead > self._confirmed

    def gone_ahead(self) -> None:
        """Note that a message has been sent ahead."""
        self.free_slots -= 1
        self._row += 1
        self.ahead += 1

    def row(self, sender: object) -> int:
        """Return the number of sends in the row that `sender` continues; 0 if it starts one."""
        return self._row if sender is self.sender else 0

    def confirm(self, ahead: int) -> None:
        """Note that the outcome of the first `ahead` messages is known."""
        self._confirmed = max(self._confirmed, ahead)

    def accepted(self, sender: object, row: int, free_slots: object) -> None:
        """Note that `send` returns after waiting for a reply. `row` is the number of sends in the
        row so far. `free_slots` is the reply that the peer has sent.
        """
        self.sender = sender
        self._row = row
        if type(free_slots) is int and row >= _WAITING:
            self.free_slots = min(free_slots, AHEAD_MAX)
        else:
            self.free_slots = 0

    def turn_over(self) -> None:
        """End the row, as an iteration of the event loop is over.

        The name of this callback is part of the fingerprints of simulations.
        """
        self.sender = None
        self.free_slots = 0


# Stands for the pipeline of a reference that has sent nothing by `send`, to save memory.
NEVER_USED = SendPipeline()


def slots_to_grant(capacity: int | None, depth: int) -> int:
    """Return the capacity to grant to a sender, for a mailbox with `depth` unread messages.
    `capacity` is None if `send` never waits for the mailbox.

    Half of a bounded mailbox stays free for other senders, and for a `tell` behind the last `send`.
    """
    if capacity is None:
        return AHEAD_MAX
    free_slots = max(0, capacity - depth)
    return min(AHEAD_MAX, free_slots // 2)
