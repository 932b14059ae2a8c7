"""Decides the order of a transaction across keys, and what one key does in it.

A transaction is a chain of asks in the order of the keys, so no two wait for each other. Each key
runs its handlers and asks the next one, and is *held* meanwhile. The replies are *votes*. They
carry the keys' writes back to the *first* key, which commits them as one *joint write*.

A key that has handed its write over is *in doubt*. That write is in flight like any other, so the
key neither moves nor writes, and no output leaves that has seen the changes. A doubt ends only when
the write is applied, or can never be. The first key's *news* says which, and so does a new version
of the key's head. Without either, the key *fences*: it gives its head a new version itself.
"""

from collections.abc import Sequence
from enum import Enum, auto
from typing import Any, NamedTuple

from holon_actors.persistence.rows import pack, unpack
from holon_actors.storage.store import Layout, TableRow, Write

# None of these times concerns safety.
BEGIN_S = 1.0  # All handlers of one attempt have to begin within this time.
HOLD_S = 2.0  # A key waits this long for the later keys, and as long for the news.
LOOK_S = 0.1  # A key in doubt reads its head this often, as the news may have missed it.


class Part(NamedTuple):
    """The serialized messages for one key. Only that key's host needs their classes."""

    name: str
    key: str
    messages: list[bytes]


def plan_parts(asks: Sequence[tuple[str, str, bytes]]) -> tuple[list[Part], list[int]]:
    """Return the parts in the order of their keys, and for each reply the position of its ask."""
    positions = sorted(range(len(asks)), key=lambda position: asks[position][:2])
    parts: list[Part] = []
    for position in positions:
        name, key, message = asks[position]
        if not parts or parts[-1][:2] != (name, key):
            parts.append(Part(name, key, []))
        parts[-1].messages.append(message)
    return parts, positions


class Vote(NamedTuple):
    """The reply of a key, for itself and all later ones.

    Between two processes, each write and the refusal are bytes.
    """

    replies: Sequence[bytes] = ()
    writes: Sequence[Write | bytes] = ()  # There are none if no key has changed anything.
    refusal: BaseException | bytes | None = None  # The caller gets this, and nothing is stored.
    obstacle: str = ""  # Why this attempt has stored nothing, although another one may.
    lost_process: str = ""  # The host whose loss was that obstacle.
    is_repeat: bool = False  # The key has found the id, and has only its own replies.

    @property
    def is_yes(self) -> bool:
        """True if all handlers have returned."""
        return self.refusal is None and not (self.obstacle or self.is_repeat)


def pack_write(write: Write | bytes) -> bytes:
    """Return a write as another process gets it."""
    return write if isinstance(write, bytes) else pack(*write)


def unpack_write(packed: Write | bytes) -> Write:
    """Undo `pack_write`."""
    if not isinstance(packed, bytes):
        return packed
    key, expected, stamp, value, puts, deletes, _, _, permit, packed_row, *_ = unpack(packed)
    row = None if packed_row is None else _unpack_row(*packed_row)
    return Write(key, expected, stamp, value, puts, deletes, permit=permit, row=row)


def _unpack_row(layout: Any, key: str, values: Any, is_replaced: bool) -> TableRow:
    name, columns, fill = layout
    types = tuple((column, sql_type) for column, sql_type in columns)
    row_values = None if values is None else tuple(values)
    return TableRow(Layout(name, types, fill), key, row_values, is_replaced)


class Phase(Enum):
    """How far one key has come in one attempt."""

    RUNNING = auto()  # It runs its handlers.
    ASKING = auto()  # It waits for the vote of the later keys.
    SAVING = auto()  # It waits for its earlier writes, which must be no part of the joint one.
    COMMITTING = auto()  # The first key has sent the joint write.
    IN_DOUBT = auto()
    FENCING = auto()
    # These are the ends.
    READ = auto()  # No key has anything to write.
    UNDONE = auto()  # The changes have reached no write.
    COMMITTED = auto()
    ABORTED = auto()  # The write has not been applied, and never will be.
    UNKNOWN = auto()  # It can no longer be applied, and only a load shows whether it was.


class Event(Enum):
    """What happens to a key in a transaction."""

    ASKS_NEXT = auto()
    GETS_YES = auto()
    GETS_NO = auto()  # A handler has raised, a later key has not agreed, or the key has failed.
    HAS_NO_CHANGE = auto()
    SENDS = auto()
    HANDS_OVER = auto()
    IS_APPLIED = auto()  # The store has said so, or the news.
    IS_REJECTED = auto()  # The same, about the only copy of the write.
    # These two follow a copy that has got no answer. A table may accept what it has just refused.
    RETRY_IS_REJECTED = auto()
    RETRY_IS_REFUSED = auto()
    FINDS_OWN_VERSION = auto()
    FINDS_OTHER_VERSION = auto()
    HAS_WAITED = auto()


_TRANSITIONS = {
    (Phase.RUNNING, Event.ASKS_NEXT): Phase.ASKING,
    (Phase.RUNNING, Event.GETS_YES): Phase.SAVING,
    (Phase.RUNNING, Event.GETS_NO): Phase.UNDONE,
    (Phase.ASKING, Event.GETS_YES): Phase.SAVING,
    (Phase.ASKING, Event.GETS_NO): Phase.UNDONE,
    (Phase.SAVING, Event.GETS_NO): Phase.UNDONE,
    (Phase.SAVING, Event.HAS_NO_CHANGE): Phase.READ,
    (Phase.SAVING, Event.SENDS): Phase.COMMITTING,
    (Phase.SAVING, Event.HANDS_OVER): Phase.IN_DOUBT,
    (Phase.COMMITTING, Event.IS_APPLIED): Phase.COMMITTED,
    (Phase.COMMITTING, Event.IS_REJECTED): Phase.ABORTED,
    (Phase.COMMITTING, Event.RETRY_IS_REJECTED): Phase.UNKNOWN,
    (Phase.COMMITTING, Event.RETRY_IS_REFUSED): Phase.FENCING,
    (Phase.IN_DOUBT, Event.IS_APPLIED): Phase.COMMITTED,
    (Phase.IN_DOUBT, Event.IS_REJECTED): Phase.ABORTED,
    (Phase.IN_DOUBT, Event.FINDS_OWN_VERSION): Phase.COMMITTED,
    (Phase.IN_DOUBT, Event.FINDS_OTHER_VERSION): Phase.UNKNOWN,
    (Phase.IN_DOUBT, Event.HAS_WAITED): Phase.FENCING,
    # News ends no fence, as the key's next load could then come before the fence, which voids it.
    (Phase.FENCING, Event.FINDS_OWN_VERSION): Phase.COMMITTED,
    (Phase.FENCING, Event.FINDS_OTHER_VERSION): Phase.UNKNOWN,
}
_OPEN_PHASES = frozenset(phase for phase, _ in _TRANSITIONS)


class Participant:
    """One key in one attempt. `attempt` is a random number that the first key has drawn."""

    __slots__ = ("attempt", "is_first", "phase")

    def __init__(self, attempt: int, *, is_first: bool) -> None:
        self.attempt = attempt
        self.is_first = is_first
        self.phase = Phase.RUNNING

    @property
    def is_over(self) -> bool:
        """True once nothing can change the phase."""
        return self.phase not in _OPEN_PHASES

    def take(self, event: Event) -> None:
        """Go on to the next phase. An event without a transition has come too late to count."""
        self.phase = _TRANSITIONS.get((self.phase, event), self.phase)

    def take_checkpoint(self) -> None:
        """Note that the key's next write has the changes, so that no undo reaches them."""
        self.take(Event.SENDS if self.is_first else Event.HANDS_OVER)

    def take_result(self, *, is_applied: bool, is_refused: bool, is_only_copy: bool) -> None:
        """Take the store's answer to the joint write."""
        if is_applied:
            self.take(Event.IS_APPLIED)
        elif is_only_copy:
            self.take(Event.IS_REJECTED)
        else:
            self.take(Event.RETRY_IS_REFUSED if is_refused else Event.RETRY_IS_REJECTED)

    def take_news(self, attempt: int, *, is_committed: bool) -> None:
        """Take the news of a first key, which may be about an earlier attempt."""
        if attempt == self.attempt and not self.is_first:
            self.take(Event.IS_APPLIED if is_committed else Event.IS_REJECTED)

    def take_version(self, write: Write, version: int) -> None:
        """Take the version that the store has for the head which the key's write guards."""
        if version == write.stamp:
            self.take(Event.FINDS_OWN_VERSION)
        elif version != write.expected:
            self.take(Event.FINDS_OTHER_VERSION)

    @property
    def news(self) -> bool | None:
        """Whether the attempt is committed, if this key is the one to know and to say so."""
        if not self.is_first or self.phase not in (Phase.COMMITTED, Phase.ABORTED, Phase.UNDONE):
            return None
        return self.phase is Phase.COMMITTED
