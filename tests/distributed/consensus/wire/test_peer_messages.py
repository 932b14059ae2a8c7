import dataclasses
import typing
from typing import Any

import pytest
from holon_transports.codec import dumps, loads
from hypothesis import given
from hypothesis import strategies as st

from holon_actors.distributed.consensus.core import messages as core
from holon_actors.distributed.consensus.core._value import value
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.entries import Entry, SnapshotMeta
from holon_actors.distributed.consensus.wire.packing import unpack_entries
from holon_actors.distributed.consensus.wire.peer_messages import (
    KINDS,
    OLDEST_PROTOCOL,
    PROTOCOL,
    Blobs,
    MalformedMessage,
    PeerCodec,
    PeerMessage,
    SnapshotPart,
    UnknownToReceiver,
    decode,
    encode,
    unpack,
)
from tests.distributed.examples import some_examples

NUMBERS = st.integers(0, 2**63 - 1)
NAMES = st.sampled_from(["a", "b", "long-name"])
SMALL = st.integers(1, 1000)


@st.composite
def entries(draw: Any) -> tuple[Entry, ...]:
    first, terms = draw(SMALL), sorted(draw(st.lists(SMALL, max_size=4)))
    return tuple(
        Entry(first + n, term, draw(st.integers(0, 2)), draw(st.binary(max_size=9)))
        for n, term in enumerate(terms)
    )


METAS = st.builds(
    SnapshotMeta,
    NUMBERS,
    NUMBERS,
    st.just(Configuration(voters=("a", "b"), addresses=(("a", "sim://a"), ("b", "sim://b")))),
    NUMBERS,
    NUMBERS,
)
FIELDS = {
    int: NUMBERS,
    bool: st.booleans(),
    str: st.text(max_size=20),
    int | None: st.none() | NUMBERS,
    bytes: st.binary(max_size=20),
    bytes | memoryview: st.binary(max_size=20),
    SnapshotMeta: METAS,
    tuple[Entry, ...]: entries(),
    tuple[tuple[int, bytes], ...]: st.lists(st.tuples(NUMBERS, st.binary())).map(tuple),
    tuple[tuple[int, int, int], ...]: st.lists(st.tuples(NUMBERS, NUMBERS, NUMBERS)).map(tuple),
    tuple[tuple[int, str], ...]: st.lists(st.tuples(NUMBERS, st.text(max_size=9))).map(tuple),
}
CLASSES = list(typing.get_args(core.Message))


def messages(cls: type[Any]) -> st.SearchStrategy[Any]:
    return st.builds(
        cls,
        **{
            field.name: NAMES if field.name in ("sender", "to") else FIELDS[field.type]
            for field in dataclasses.fields(cls)
        },
    )


@pytest.mark.parametrize("cls", CLASSES)
def test_every_message_comes_out_as_it_went_in(cls: type[Any]) -> None:
    @some_examples
    @given(messages(cls))
    def check(sent: Any) -> None:
        fields = unpack(loads(dumps(encode(1, sent, Blobs()))))
        assert fields[0] == 1
        assert decode(fields, Blobs()) == sent

    check()


JUNK = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=3) | st.binary(max_size=5),
    lambda inner: st.lists(inner, max_size=4),
    max_leaves=6,
)


@some_examples
@given(JUNK, JUNK)
def test_junk_is_refused_and_nothing_else_is_raised(kind: Any, fields: Any) -> None:
    with pytest.raises(MalformedMessage):
        decode([1, kind, fields], Blobs())


@some_examples
@given(st.binary(max_size=40))
def test_bytes_that_are_no_message_are_refused(data: bytes) -> None:
    for received in (data, SnapshotPart(data, memoryview(b""))):
        with pytest.raises(MalformedMessage):
            decode(unpack(received), Blobs())


@some_examples
@given(st.sampled_from(CLASSES), st.data())
def test_a_message_with_one_wrong_field_is_refused_or_read(cls: type[Any], data: Any) -> None:
    fields = unpack(encode(1, data.draw(messages(cls)), Blobs()))
    at = data.draw(st.integers(0, len(fields) - 1))
    fields[at] = data.draw(JUNK)
    try:
        decode(fields, Blobs())
    except MalformedMessage:
        pass  # any other error fails the test


def test_entries_are_packed_once_for_all_and_for_the_log() -> None:
    blobs = Blobs()
    some = (Entry(4, 2, 0, b"x"), Entry(5, 2, 0, b"y"))
    request = core.AppendRequest("a", "b", 2, 3, 1, some, 3)
    first = blobs.of(some)
    for to in "bc":
        assert first in encode(1, dataclasses.replace(request, to=to), blobs)
    assert blobs.of(some) is first


def test_a_follower_stores_the_bytes_that_came() -> None:
    some = (Entry(4, 2, 0, b"x"),)
    fields = unpack(encode(1, core.AppendRequest("a", "b", 2, 3, 1, some, 3), Blobs()))
    blobs = Blobs()
    received = decode(fields, blobs)
    assert isinstance(received, core.AppendRequest)
    assert blobs.of(received.entries) in fields


def test_what_a_refused_message_has_made_up_is_not_taken_for_the_entries_of_the_log() -> None:
    blobs = Blobs()
    own, made_up = (Entry(4, 2, 0, b"x"),), (Entry(4, 2, 0, b"y"),)
    sent = encode(1, core.AppendRequest("b", "a", 2, 3, 1, made_up, 3), Blobs())
    decode(unpack(sent), blobs)
    assert unpack_entries(blobs.of(own)) == own


@pytest.mark.parametrize("group_id", [-1, 0, 2**63, "raft", None, 1.0])
def test_a_group_that_none_can_be_is_refused(group_id: Any) -> None:
    fields = unpack(encode(1, core.TimeoutNow("a", "b", 1), Blobs()))
    with pytest.raises(MalformedMessage, match="group"):
        decode([group_id, *fields[1:]], Blobs())


def test_only_a_few_blobs_are_kept() -> None:
    blobs = Blobs()
    for index in range(1, 20):
        blobs.of((Entry(index, 1, 0, b"x"),))
    assert len(blobs._blobs) == Blobs._KEPT
    assert blobs.of(()) == b""


def test_a_part_of_a_snapshot_is_not_copied() -> None:
    data = bytes(100)
    meta = SnapshotMeta(1, 1, Configuration(("a",)), 100, 5)
    sent = encode(1, core.SnapshotChunk("a", "b", 1, meta, 0, data), Blobs())
    received = decode(unpack(sent), Blobs())
    assert isinstance(received, core.SnapshotChunk)
    assert isinstance(received.data, memoryview)
    assert received.data.obj is data


# --- members of several releases ---


@value
class LaterVoteReply:
    """A `VoteReply` that has got two fields."""

    sender: str
    to: str
    term: int
    granted: bool
    pre: bool = False
    reason: str = ""
    last_index: int = 7


@value
class LaterChunk:
    sender: str
    to: str
    term: int
    meta: SnapshotMeta
    offset: int
    data: bytes | memoryview
    urgent: bool = True


@value
class Resign:
    """A new kind of message."""

    sender: str
    to: str
    term: int


LATER_CLASSES = {core.VoteReply: LaterVoteReply, core.SnapshotChunk: LaterChunk}
LATER = PeerCodec(
    [
        *(kind._replace(cls=LATER_CLASSES.get(kind.cls, kind.cls)) for kind in KINDS),
        PeerMessage(Resign, since=PROTOCOL + 1),
    ],
    PROTOCOL + 1,
)
META = SnapshotMeta(1, 1, Configuration(("a",)), 100, 5)


def test_fields_that_only_a_later_version_has_are_skipped() -> None:
    reply: Any = LaterVoteReply("a", "b", 3, True, False, "why", 9)
    for protocol in range(OLDEST_PROTOCOL, PROTOCOL + 1):
        packed = LATER.encode(1, reply, Blobs(), protocol)
        assert decode(unpack(packed), Blobs()) == core.VoteReply("a", "b", 3, True)
    chunk: Any = LaterChunk("a", "b", 1, META, 0, b"data")
    received = decode(unpack(LATER.encode(1, chunk, Blobs(), PROTOCOL)), Blobs())
    assert received == core.SnapshotChunk("a", "b", 1, META, 0, memoryview(b"data"))


def test_fields_that_an_earlier_version_does_not_have_take_their_defaults() -> None:
    sent = encode(1, core.VoteReply("a", "b", 3, True), Blobs())
    assert LATER.decode(unpack(sent), Blobs()) == LaterVoteReply("a", "b", 3, True)
    chunk = encode(1, core.SnapshotChunk("a", "b", 1, META, 0, b"data"), Blobs())
    received: Any = LATER.decode(unpack(chunk), Blobs())
    assert received == LaterChunk("a", "b", 1, META, 0, memoryview(b"data"))


def test_a_kind_of_message_goes_only_to_who_knows_it() -> None:
    resign: Any = Resign("a", "b", 3)
    for protocol in range(OLDEST_PROTOCOL, PROTOCOL + 1):
        with pytest.raises(UnknownToReceiver, match="Resign"):
            LATER.encode(1, resign, Blobs(), protocol)
    sent = LATER.encode(1, resign, Blobs(), PROTOCOL + 1)
    assert LATER.decode(unpack(sent), Blobs()) == resign
    with pytest.raises(MalformedMessage, match="kind 13"):
        decode(unpack(sent), Blobs())


def test_a_message_without_a_needed_field_is_refused() -> None:
    fields = unpack(encode(1, core.VoteReply("a", "b", 3, True), Blobs()))
    assert decode(fields[:6], Blobs()) == core.VoteReply("a", "b", 3, True)
    with pytest.raises(MalformedMessage, match="required fields"):
        decode(fields[:5], Blobs())
