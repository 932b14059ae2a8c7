"""The message that carries rows, and the checks of a received one, on which the cores rely.

Rows are packed into a *body* of bytes, so that a keeper packs a change once for all its feeds.
"""

from collections.abc import Iterable
from dataclasses import field
from typing import Final

import msgpack

from holon_actors.actors.cluster import wire as checks
from holon_actors.actors.cluster.errors import InvalidGossip
from holon_actors.actors.cluster.group_table import is_entry
from holon_actors.actors.cluster.non_voters.roster import DOWN, LEFT, PRESENT, Row
from holon_actors.actors.kernel.message import DeadLetterSuppression, message

# The kinds of messages.
HELLO: Final = 0  # Asks a voter to become the keeper. It has the sender's row, and then the voters.
WHOLE: Final = 1  # Starts a feed with the present rows. Those that do not fit follow as CHANGES.
CHANGES: Final = 2  # Rows that the receiver may lack.
POLL: Final = 3  # Asks a voter to dial these suspects.
MISSING: Final = 4  # Replies to a poll with the suspects that have shown no sign of life.

ROWS_MAX: Final = 2_048  # The most rows in a body. All voters fit into one.
_BODY_BYTES = 1 << 20  # A body of this size takes no further row.
_FIELD_TYPES = tuple(map(type, Row("", 0)))


@message(name="holon.cluster.rows.v1")
class RosterMessage(DeadLetterSuppression):
    """Rows for the incarnation `to` of the receiver."""

    kind: int
    to: int
    # The rows name releases, which must not change the fingerprint of a simulation.
    body: bytes = field(metadata={"traced": False})
    claim: int = 0  # In WHOLE: the `refutation` of the receiver's row.
    poll: int = 0  # In POLL and MISSING: the number of the poll.
    incarnation: int = 0  # In MISSING: the incarnation of the sender.
    voters: int = 0  # In MISSING: how many voters the sender knows.


def pack(rows: Iterable[Row]) -> list[bytes]:
    """Return the rows in as few bodies as the limits allow."""
    packer = msgpack.Packer()
    batches: list[list[bytes]] = []
    batch_bytes = 0
    for row in rows:
        if not batches or len(batches[-1]) == ROWS_MAX or batch_bytes >= _BODY_BYTES:
            batches.append([])
            batch_bytes = 0
        packed_row = packer.pack(row)
        batches[-1].append(packed_row)
        batch_bytes += len(packed_row)
    return [packer.pack_array_header(len(batch)) + b"".join(batch) for batch in batches]


def pack_whole(rows: Iterable[Row]) -> bytes:
    """Return one body for rows that the receiver has to get together."""
    return bytes(msgpack.packb(list(rows)))


def unpack(source: str, received: RosterMessage) -> list[Row]:
    """Return the rows of a message from `source`. Raises `InvalidGossip` if any part is invalid."""
    try:
        return _unpack(source, received)
    except (checks.Unfit, ValueError, TypeError) as error:
        raise InvalidGossip(source, str(error) or "the rows cannot be decoded") from None


def _unpack(source: str, received: RosterMessage) -> list[Row]:
    checks.check_number(received.kind, MISSING)
    numbers = (received.to, received.claim, received.poll, received.incarnation, received.voters)
    for number in numbers:
        checks.check_number(number)
    plain_rows = msgpack.unpackb(received.body, use_list=False)
    rows = [_unpack_row(plain) for plain in checks.check_list(plain_rows, 1, ROWS_MAX)]
    if received.kind == HELLO:
        sender = rows[0]
        is_own_row = sender.address == source and not sender.is_voter
        checks.check(is_own_row, "the first row is not the sender's")
    return rows


def _unpack_row(plain: object) -> Row:
    if not isinstance(plain, tuple) or tuple(map(type, plain)) != _FIELD_TYPES:
        raise checks.Unfit("a row has the wrong fields")
    row = Row._make(plain)
    checks.check_address(row.address)
    checks.check_system_name(row.name)
    checks.check_version(row.version or None)
    for number in (row.incarnation, row.edition, row.refutation):
        checks.check_number(number)
    checks.check(row.end in (PRESENT, DOWN, LEFT), "a row has an unknown state")
    if row.is_voter:
        checks.check(not row.entries and not row.edition, "the row of a voter has groups")
    else:
        checks.check_address(row.keeper)
        checks.check(not row.has_vote, "a non-voter has a vote")
        checks.check(all(map(is_entry, row.entries)), "a row has an invalid entry of a group")
    return row
