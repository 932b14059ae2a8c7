from __future__ import annotations

from contextlib import suppress

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from holon_actors.distributed.consensus.core.effects import Record
from holon_actors.distributed.consensus.core.entries import SnapshotMeta
from holon_actors.distributed.consensus.storage.group_state import GroupState
from holon_actors.distributed.consensus.storage.record_format import RecordKind
from holon_actors.distributed.consensus.storage.record_payloads import (
    NONSENSE,
    Opening,
    RecordPayload,
    body_of,
    encode_body,
    encode_opening,
)
from holon_actors.distributed.consensus.storage.replay import (
    PackedEntries,
    Piece,
    Replay,
    entries_of,
)
from holon_actors.distributed.consensus.wire.packing import pack_entries
from tests.distributed.consensus.storage.kit import CONFIGURATION, entries, genesis, record
from tests.distributed.examples import some_examples


def take(
    replay: Replay, kind: RecordKind, body: RecordPayload, blob: bytes = b"", segment: int = 1
) -> None:
    replay.take(kind, b"".join(encode_body(body, blob)), segment)


def take_record(replay: Replay, found: Record, segment: int = 1) -> None:
    blob = pack_entries(found.entries) if found.entries else b""
    take(replay, RecordKind.RECORD, body_of(1, found), blob, segment)


def take_copy(replay: Replay, first: int, count: int) -> None:
    body = RecordPayload(1, 0, None, 0, 0, None, False, 0, 0, first, first + count - 1)
    take(replay, RecordKind.COPY, body, pack_entries(entries(first, count)), 9)


def named() -> Replay:
    replay = Replay()
    replay.take(RecordKind.GROUP, msgpack.packb([1, "orders", 0, 0, {}]), 1)
    return replay


def indexes(replay: Replay) -> list[int]:
    recovered = replay.groups[1].recovered()
    assert recovered is not None
    return [entry.index for entry in recovered.entries]


def from_an_opening(last: int) -> Replay:
    """A log whose first segment was deleted, so that copies contain its entries."""
    replay = named()
    take_record(replay, genesis())
    take_record(replay, record(2, *entries(1, last)))
    standing = replay.groups[1].state.standing
    again = Replay()
    again.take(RecordKind.OPENING, encode_opening(Opening("a", 2, 3, 1, (standing,))), 2)
    return again


def test_a_group_that_has_stored_nothing_has_nothing_to_recover():
    assert named().groups[1].recovered() is None


def test_a_group_may_learn_late_what_its_id_is_and_who_is_in_it():
    replay = named()
    take_record(replay, genesis())
    replay.take(RecordKind.GROUP, msgpack.packb([1, "orders", 77, 8, {"b": 9}]), 1)
    state = replay.groups[1].state
    assert (state.group_id, state.folder_id, state.established) == (77, 8, {"b": 9})
    assert replay.groups[1].recovered() is not None


def test_records_come_to_their_entries():
    replay = named()
    take_record(replay, genesis())
    take_record(replay, record(2, *entries(1, 5)))
    take_record(replay, record(3, *entries(4, 3, term=2), truncate_from=4))
    replay.take(RecordKind.MARK, b"", 1)
    assert indexes(replay) == [1, 2, 3, 4, 5, 6]


def test_copies_bring_what_records_before_the_first_segment_had():
    replay = from_an_opening(5)
    take_record(replay, record(3, *entries(6, 1)), 2)
    take_copy(replay, 3, 3)
    take_copy(replay, 1, 2)
    assert indexes(replay) == [1, 2, 3, 4, 5, 6]


def test_entries_that_no_copy_brings_are_missing():
    replay = from_an_opening(5)
    take_copy(replay, 1, 2)
    with pytest.raises(ValueError, match="entry 3 of group 'orders' is missing"):
        replay.groups[1].recovered()


def test_only_the_first_opening_is_the_beginning():
    replay = from_an_opening(2)
    take_copy(replay, 1, 2)
    late = GroupState(1, "orders").standing
    replay.take(RecordKind.OPENING, encode_opening(Opening("a", 1, 1, 1, (late,))), 3)
    assert indexes(replay) == [1, 2]


def test_a_group_without_a_name_is_refused():
    with pytest.raises(ValueError, match="undeclared group, 1"):
        take_record(Replay(), genesis())


def test_a_kind_that_is_not_known_is_refused():
    with pytest.raises(ValueError, match="kind 77"):
        Replay().take(77, b"", 1)


@some_examples
@given(st.sampled_from([1, 2, 3, 4]), st.binary(max_size=120))
def test_a_payload_that_makes_no_sense_is_refused_as_such(kind: int, payload: bytes):
    with suppress(*NONSENSE):
        named().take(kind, payload, 1)


# --- packed entries ---


def piece(first: int, last: int) -> Piece:
    return (first, last, pack_entries(entries(first, last - first + 1)))


def pieces(*ranges: tuple[int, int]) -> PackedEntries:
    found = PackedEntries()
    for first, last in ranges:
        found.insert(piece(first, last))
    return found


def ranges(found: PackedEntries) -> list[tuple[int, int]]:
    return [(first, last) for first, last, _ in found]


def test_pieces_are_kept_in_order():
    assert ranges(pieces((5, 6), (1, 2), (3, 4), (7, 7))) == [(1, 2), (3, 4), (5, 6), (7, 7)]


def test_what_is_there_is_not_put_in_again():
    assert ranges(pieces((1, 4), (5, 8), (1, 8))) == [(1, 4), (5, 8)]
    assert ranges(pieces((1, 4), (5, 8), (2, 3))) == [(1, 4), (5, 8)]


def test_what_is_void_is_cut_off():
    found = pieces((1, 4), (5, 8))
    found.cut(body_of(1, record(2, truncate_from=7)))
    assert ranges(found) == [(1, 4), (5, 6)]
    assert [entry.index for piece in found for entry in entries_of(piece)] == [1, 2, 3, 4, 5, 6]
    found.cut(body_of(1, record(2, truncate_from=5)))
    assert ranges(found) == [(1, 4)]


def test_what_is_not_needed_any_more_is_let_go():
    found = pieces((1, 4), (5, 8))
    meta = SnapshotMeta(6, 1, CONFIGURATION)
    found.cut(body_of(1, record(2, snapshot=meta, compacted_index=6)))
    assert ranges(found) == [(5, 8)]
    assert [entry.index for piece in found for entry in entries_of(piece, 7)] == [7, 8]
    found.cut(body_of(1, record(2, snapshot=meta, reset=True)))
    assert ranges(found) == []


def test_what_is_taken_out_is_let_go():
    found = pieces((1, 4), (5, 8))
    assert [(first, len(ranges(found))) for first, _, _ in found.drain()] == [(1, 1), (5, 0)]
