"""The terms of transactions across keys, their limits, and what hosts say about them.

A transaction waits in the *line* of its busiest key, at the *desk* of one host, and holds nothing
there. That host *leads* a *batch*: the transactions that wait in one line, and in the lines of
their other keys. Its messages for one key are a *part* of a transaction. The parts that the keys of
one host have in a batch are a *share*, and the other hosts of a batch are the leader's *peers*.

1. A share *claims* its keys, and runs its transactions in the order of the batch. It reports an
   *outcome* for each.
2. The leader *leaves out* each transaction that lacks a yes. Each share undoes those, and runs the
   later ones again that have seen their changes. Such *rounds* repeat until all shares agree.
3. Each share *seals*: each of its keys makes one checkpoint. The leader commits them as one joint
   write, which `joint` describes.

`lines` decides what is batched, `shares` what runs, and `leading` what is left out and answered.
"""

from collections.abc import Sequence
from enum import IntEnum
from typing import Any, NamedTuple

# None of these limits concerns safety.
BATCH_MAX = 256  # A batch has so many transactions,
BATCH_KEYS_MAX = 1_000  # so many keys,
BATCH_BYTES_MAX = 8 << 20  # and so many bytes of messages. Its first transaction may have more.
SHARE_BYTES_MAX = 8 << 20  # A share runs no further transaction once it would write so much.
LINE_MAX = 10_000  # So many transactions wait in one line.
ROUND_S = 0.05  # A round runs handlers for this long. The other transactions join the next batch.
PATIENCE_S = 0.05  # A first attempt holds up others for this long, while it waits for a busy key.
BEGIN_S = 1.0  # A later attempt waits this long, and so does one that only waits for the store.
FRAGILE_S = 10.0  # After a restart that has hit several, a key's transactions run alone so long.

type KeyName = tuple[str, str]  # The name of a class, and a key.
# When the oldest transaction of a batch has begun, by the store's clock, and a random number.
type Age = tuple[float, int]


class Outcome(IntEnum):
    """What has become of a transaction. Each has a *result*.

    If shares differ, the lowest outcome beside a yes counts. The numbers are sent between hosts.
    """

    YES = 0  # The result has the replies.
    REPEATED = 1  # A key has stored the id before.
    REFUSED = 2  # The result is the caller's error.
    # After each further outcome, nothing is stored, and another attempt may succeed.
    OBSTACLE = 4  # The result says what was in the way.
    BUSY = 5  # The result is a key that could not be held in time.
    BEATEN = 6  # The result is a key that an older batch holds or awaits.
    LATE = 7  # The transaction has waited in its line for too long.
    ALONE = 8  # It needs a batch of its own.
    AGAIN = 9  # It is left out, or has seen a change that is undone.


class Verdict(NamedTuple):
    """The reply to `Enlist`. The result is all replies, an error or its bytes, or else a text."""

    outcome: int
    result: Any = None
    lead: int = 0  # The position of the part whose host should lead from now on.
    heat: int = 0  # So many transactions at the desk have wanted that part's key.
    # The next attempt repeats these two: see `Enlist`.
    since: float = 0.0
    size_max: int = BATCH_MAX
    lost_process: str = ""  # The host whose loss was the obstacle.


class Report(NamedTuple):
    """The reply to `RunShare`. An error in it is bytes."""

    outcomes: Sequence[Sequence[Any]] = ()  # Each has a number, an outcome and its result.
    has_changes: bool = False
    has_table: bool = False  # One of the keys has a SQL table.
    writes: Sequence[bytes] | None = None  # This is None unless the share is sealed.
    failure: str = ""  # Why the share has ended, and stores nothing.
    refusal: bytes | None = None  # See `BatchFailed`.


class BatchFailed(Exception):
    """A batch stores nothing. `refusal` is set if one of its transactions is the cause."""

    def __init__(self, reason: str, refusal: BaseException | None = None) -> None:
        super().__init__(reason)
        self.refusal = refusal
